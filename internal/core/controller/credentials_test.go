package controller

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// An operator that applies all its users again replaces their credentials each time.
func TestRevocationOfAStaticUserOutlastsOtherChanges(t *testing.T) {
	im, env := oneBroker(t)
	alter := func(req *kmsg.AlterUserSCRAMCredentialsRequest) *metadata.Image {
		_, recs := AlterUserScramCredentials(im, req, env)
		return applyEntry(im, recs)
	}
	var users kmsg.AlterUserSCRAMCredentialsRequest
	for i := range 1002 {
		users.Upsertions = append(users.Upsertions, kmsg.AlterUserSCRAMCredentialsRequestUpsertion{
			Name:           fmt.Sprint(i),
			Mechanism:      staterecord.ScramSHA256,
			Iterations:     iterationsMin,
			SaltedPassword: []byte("password"),
		})
	}
	im = alter(&users)
	im = alter(&kmsg.AlterUserSCRAMCredentialsRequest{
		Deletions: []kmsg.AlterUserSCRAMCredentialsRequestDeletion{
			{Name: "0", Mechanism: staterecord.ScramSHA256},
			{Name: "1", Mechanism: staterecord.ScramSHA256},
		},
	})
	env.StaticUsers = []config.StaticUser{{Name: "0"}} // the node has joined after the deletion
	users.Upsertions = users.Upsertions[2:]
	im = alter(&users)
	if got := im.RevokedCredentials("0"); len(got) != 1 {
		t.Errorf("the static user has %d revoked credentials, want 1", len(got))
	}
	if got := im.RevokedCredentials("1"); len(got) != 0 {
		t.Errorf("the other user has %d revoked credentials, want none", len(got))
	}
}

func TestAllMechanismsChangeOrNone(t *testing.T) {
	im, env := oneBroker(t)
	set := func(mechanism int8, iterations int32) kmsg.AlterUserSCRAMCredentialsRequestUpsertion {
		return kmsg.AlterUserSCRAMCredentialsRequestUpsertion{
			Name:           "alice",
			Mechanism:      mechanism,
			Iterations:     iterations,
			SaltedPassword: []byte("password"),
		}
	}
	for name, c := range map[string]struct {
		second  kmsg.AlterUserSCRAMCredentialsRequestUpsertion
		hasTag  bool
		records int
	}{
		"both":            {second: set(staterecord.ScramSHA512, iterationsMin), hasTag: true, records: 2},
		"one is invalid":  {second: set(staterecord.ScramSHA512, 1), hasTag: true},
		"one twice":       {second: set(staterecord.ScramSHA256, iterationsMin), hasTag: true},
		"Kafka's request": {second: set(staterecord.ScramSHA512, iterationsMin)},
	} {
		var req kmsg.AlterUserSCRAMCredentialsRequest
		req.Upsertions = append(req.Upsertions, set(staterecord.ScramSHA256, iterationsMin), c.second)
		if c.hasTag {
			req.UnknownTags.Set(wire.AllMechanismsTag, nil)
		}
		resp, recs := AlterUserScramCredentials(im, &req, env)
		if len(recs) != c.records || (resp.Results[0].ErrorCode == 0) != (c.records > 0) {
			t.Errorf("%s: got %d records and %+v", name, len(recs), resp.Results)
		}
	}
}
