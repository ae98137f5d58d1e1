package controller

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/sha512"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// The limits of a SCRAM credential. Those of the iterations are Kafka's (S-11).
const (
	iterationsMin, iterationsMax = 4096, 16384
	userNameMax, saltMax         = 1024, 1024 // bytes
)

// credentialChange is what a request does to one user.
type credentialChange struct {
	records    []staterecord.Record
	mechanisms []int8
	err        *apiError
}

// AlterUserScramCredentials sets and deletes SCRAM credentials (KIP-554). As in Kafka, a request may
// name each user only once, even for different mechanisms, unless it has wire.AllMechanismsTag.
func AlterUserScramCredentials(
	im *metadata.Image, req *kmsg.AlterUserSCRAMCredentialsRequest, env Env,
) (*kmsg.AlterUserSCRAMCredentialsResponse, []staterecord.Record) {
	var mayRepeatUsers bool
	req.UnknownTags.Each(func(tag uint32, _ []byte) { mayRepeatUsers = mayRepeatUsers || tag == wire.AllMechanismsTag })
	var users []string
	changes := map[string]credentialChange{}
	add := func(user string, mechanism int8, record staterecord.Record, err *apiError) {
		c, isRepeated := changes[user]
		switch {
		case !isRepeated:
			users = append(users, user)
		case c.err != nil:
			return
		case !mayRepeatUsers || slices.Contains(c.mechanisms, mechanism):
			err = apiErrorf(errcode.DuplicateResource,
				"the user is in the request more than once; send one request for each mechanism")
		}
		changes[user] = credentialChange{append(c.records, record), append(c.mechanisms, mechanism), err}
	}
	// The checks of static reject a change after which a password in a node's static config would
	// still be accepted, or would differ from the stored one.
	static := findStaticUsers(im, env)
	for _, d := range req.Deletions {
		err := checkCredentialName(d.Name, d.Mechanism)
		if err == nil && im.ScramCredential(d.Name, d.Mechanism) == nil {
			err = apiErrorf(errcode.ResourceNotFound, "the user %.100q has no credential for this mechanism", d.Name)
		}
		if err == nil {
			err = static.checkDeletion(d.Name)
		}
		add(d.Name, d.Mechanism, &staterecord.RemoveScramCredential{User: d.Name, Mechanism: d.Mechanism}, err)
	}
	for _, u := range req.Upsertions {
		record, err := newCredential(u)
		if err == nil {
			replaces := im.ScramCredential(u.Name, u.Mechanism) != nil
			err = static.checkNewPassword(u.Name, replaces, env)
		}
		add(u.Name, u.Mechanism, record, err)
	}
	remaining := im.ScramCredentialCount() // a replaced credential counts twice, which cannot yield 0
	for _, c := range changes {            // order does not matter: they are counted
		for _, record := range c.records {
			if _, deletes := record.(*staterecord.RemoveScramCredential); c.err == nil && deletes {
				remaining--
			} else if c.err == nil {
				remaining++
			}
		}
	}
	var requestErr *apiError
	if remaining == 0 && im.ScramCredentialCount() > 0 && hasInitialUsers(im, env) {
		requestErr = apiErrorf(errcode.InvalidRequest, "deleting the last credential would create the users "+
			"of %s again, "+
			"with their initial passwords; remove that key from the nodes first", config.InitialUsersKey)
	}
	// The limit applies to the requested changes, not to the records that accompany them below.
	if len(users) > operationRecordsMax {
		requestErr = tooLarge(len(users), "records")
	}
	resp := req.ResponseKind().(*kmsg.AlterUserSCRAMCredentialsResponse)
	var recs []staterecord.Record
	for _, user := range users {
		c := changes[user]
		result := kmsg.AlterUserSCRAMCredentialsResponseResult{User: user}
		if requestErr != nil {
			c.err = requestErr
		}
		c.err.writeTo(&result.ErrorCode, &result.ErrorMessage)
		if c.err == nil {
			recs = append(recs, c.records...)
		}
		resp.Results = append(resp.Results, result)
	}
	recs = append(recs, revokeTokensOfDeletedUsers(im, recs)...)
	// Replaced credentials are recorded as revoked, so that a node whose static config still has
	// such a password refuses it. That covers a config that the checks above have not seen.
	if former := formerCredentials(im, recs); len(former) > 0 {
		recs = append(recs, im.RevocationRecords(former, static.has)...)
	}
	return resp, recs
}

// revokeTokensOfDeletedUsers returns the records that remove the delegation tokens of the users whose
// last credential recs delete. Such a user could otherwise go on logging in.
func revokeTokensOfDeletedUsers(im *metadata.Image, recs []staterecord.Record) (removals []staterecord.Record) {
	deletions := map[string]int{}
	hasNewCredential := map[string]bool{}
	for _, rec := range recs {
		switch r := rec.(type) {
		case *staterecord.RemoveScramCredential:
			deletions[r.User]++
		case *staterecord.ScramCredential:
			hasNewCredential[r.User] = true
		}
	}
	owners := map[string]bool{}
	for user, n := range deletions { // order does not matter: each user has its own key
		hasBoth := im.ScramCredential(user, staterecord.ScramSHA256) != nil &&
			im.ScramCredential(user, staterecord.ScramSHA512) != nil
		owners["User:"+user] = !hasNewCredential[user] && (!hasBoth || n == 2)
	}
	for t := range im.DelegationTokens() {
		if owners[t.Owner] {
			removals = append(removals, &staterecord.RemoveDelegationToken{ID: t.ID})
		}
	}
	return removals
}

// formerCredentials returns the credentials that recs replace or delete.
func formerCredentials(im *metadata.Image, recs []staterecord.Record) (credentials []*staterecord.ScramCredential) {
	for _, rec := range recs {
		var former *staterecord.ScramCredential
		switch r := rec.(type) {
		case *staterecord.ScramCredential:
			former = im.ScramCredential(r.User, r.Mechanism)
		case *staterecord.RemoveScramCredential:
			former = im.ScramCredential(r.User, r.Mechanism)
		}
		if former != nil {
			credentials = append(credentials, former)
		}
	}
	return credentials
}

func checkCredentialName(user string, mechanism int8) *apiError {
	switch {
	case user == "" || len(user) > userNameMax:
		return apiErrorf(errcode.UnacceptableCredential, "the user name must have 1 to %d bytes", userNameMax)
	case mechanism != staterecord.ScramSHA256 && mechanism != staterecord.ScramSHA512:
		return apiErrorf(errcode.UnsupportedSaslMechanism, "unknown SCRAM mechanism %d", mechanism)
	}
	return nil
}

// newCredential derives the stored keys from the salted password, as in section 3 of RFC 5802.
func newCredential(u kmsg.AlterUserSCRAMCredentialsRequestUpsertion) (*staterecord.ScramCredential, *apiError) {
	switch err := checkCredentialName(u.Name, u.Mechanism); {
	case err != nil:
		return nil, err
	case u.Iterations < iterationsMin || u.Iterations > iterationsMax:
		return nil, apiErrorf(errcode.UnacceptableCredential, "the iterations must be between %d and %d, not %d",
			iterationsMin, iterationsMax, u.Iterations)
	case len(u.Salt) > saltMax || len(u.SaltedPassword) == 0:
		return nil, apiErrorf(errcode.UnacceptableCredential,
			"the salt must have at most %d bytes, and the salted password must not be empty", saltMax)
	}
	newHash := sha256.New
	if u.Mechanism == staterecord.ScramSHA512 {
		newHash = sha512.New
	}
	key := func(name string) []byte {
		mac := hmac.New(newHash, u.SaltedPassword)
		mac.Write([]byte(name))
		return mac.Sum(nil)
	}
	stored := newHash()
	stored.Write(key("Client Key"))
	return &staterecord.ScramCredential{
		User:       u.Name,
		Mechanism:  u.Mechanism,
		Salt:       slices.Clone(u.Salt),
		StoredKey:  stored.Sum(nil),
		ServerKey:  key("Server Key"),
		Iterations: u.Iterations,
	}, nil
}

// CreateInitialUsers returns the records that store credentials, which come from the static config,
// if the cluster has no SCRAM user.
func CreateInitialUsers(im *metadata.Image, credentials []*staterecord.ScramCredential) (recs []staterecord.Record) {
	if im.ScramCredentialCount() > 0 {
		return nil
	}
	for _, c := range credentials {
		recs = append(recs, c)
	}
	return recs
}
