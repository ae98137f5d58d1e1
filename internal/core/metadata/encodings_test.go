package metadata

import (
	"fmt"
	"testing"

	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	credentials := *golden.Sample[[]*staterecord.ScramCredential]()
	encode := func(r staterecord.Record) []byte {
		c := r.(*staterecord.Config)
		return fmt.Appendf(nil, "%d/%s/%s=%s", c.ResourceType, c.ResourceName, c.Name, *c.Value)
	}
	golden.Check(t, golden.Encodings{
		"backup copy":        encode(MarkAsBackupCopy()),
		"revoked credential": encode(new(Image).RevocationRecords(credentials, func(string) bool { return true })[0]),
		"heartbeat":          encode(SetHeartbeat(*golden.Sample[staterecord.Heartbeat]())),
		"grace":              encode(SetGrace(*golden.Sample[staterecord.Grace]())),
		"disputes":           encode(SetPendingDisputes(*golden.Sample[[]ident.UUID]())),
		"ownership":          encode(SetOwnership(ident.TopicID{1}, *golden.Sample[staterecord.Ownership]())),
	})
}
