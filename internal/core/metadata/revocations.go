package metadata

import (
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moldau/moldau/internal/proto/staterecord"
)

// The Image keeps the latest SCRAM credentials that were replaced or deleted, so that a node whose
// static config still has such a password can refuse it (docs/internals/security.md). Each is a config entry of
// RevokedResource, a resource type that Kafka lacks. Its name is a sequence number of fixed width
// and the user, and its value is the record in base64.
const (
	// revokedMax limits the entries of users that no known node has in its static config.
	revokedMax = 1000
	// revokedPerUserMax limits the keys that a node derives to check one password.
	revokedPerUserMax = 16
)

func (im *Image) revoked() map[string]string {
	return im.Config(Resource{Type: staterecord.RevokedResource})
}

// RevokedCredentials returns the latest former credentials of a user. They have no server key.
func (im *Image) RevokedCredentials(user string) (credentials []*staterecord.ScramCredential) {
	entries := im.revoked()
	var names []string
	for name := range entries { // order does not matter: the names are sorted
		if _, owner, _ := strings.Cut(name, " "); owner == user {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	for _, name := range names[max(len(names)-revokedPerUserMax, 0):] {
		// RevocationRecords has encoded the value. Anything else yields no credential.
		encoded, _ := base64.StdEncoding.DecodeString(entries[name])
		record, _ := staterecord.Decode(encoded)
		if c, ok := record.(*staterecord.ScramCredential); ok {
			credentials = append(credentials, c)
		}
	}
	return credentials
}

// RevocationRecords returns the records that remember credentials as revoked, and forget the oldest
// ones beyond the limits. isStatic reports whether some node has a static password for a user. The
// entries of other users never displace that user's, because the password would be valid again.
func (im *Image) RevocationRecords(
	credentials []*staterecord.ScramCredential, isStatic func(user string) bool,
) (recs []staterecord.Record) {
	stored := slices.Sorted(maps.Keys(im.revoked()))
	var sequence int64
	if len(stored) > 0 {
		digits, _, _ := strings.Cut(stored[len(stored)-1], " ")
		sequence, _ = strconv.ParseInt(digits, 10, 64) // formatted below
	}
	var added []string
	for _, c := range credentials {
		sequence++
		added = append(added, fmt.Sprintf("%018d %s", sequence, c.User))
	}
	isKept := revocationsToKeep(slices.Concat(stored, added), isStatic)
	for _, name := range stored {
		if !isKept[name] {
			recs = append(recs, &staterecord.Config{ResourceType: staterecord.RevokedResource, Name: name})
		}
	}
	for i, name := range added {
		if !isKept[name] {
			continue
		}
		former := *credentials[i]
		former.ServerKey = nil
		value := base64.StdEncoding.EncodeToString(staterecord.Append(nil, &former))
		recs = append(recs, &staterecord.Config{ResourceType: staterecord.RevokedResource, Name: name, Value: &value})
	}
	return recs
}

// revocationsToKeep returns the latest entries that fit into the limits. names has the oldest first.
func revocationsToKeep(names []string, isStatic func(user string) bool) map[string]bool {
	isKept := map[string]bool{}
	keptOfUser := map[string]int{}
	room := revokedMax
	for _, name := range slices.Backward(names) {
		_, user, _ := strings.Cut(name, " ")
		if keptOfUser[user] == revokedPerUserMax {
			continue
		}
		if !isStatic(user) {
			if room == 0 {
				continue
			}
			room--
		}
		keptOfUser[user]++
		isKept[name] = true
	}
	return isKept
}
