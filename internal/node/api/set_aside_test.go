package api

import (
	"encoding/json"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/store/logdir"
)

// oneStray has records of the topic "t" under any name.
type oneStray struct{ deleted bool }

func (*oneStray) Strays() []logdir.Stray { return nil }

func (*oneStray) FindStray(string) (logdir.Stray, error) {
	return logdir.Stray{StrayNote: logdir.StrayNote{Topic: "t"}}, nil
}

func (s *oneStray) DeleteStray(logdir.Stray) error {
	s.deleted = true
	return nil
}

func TestSetAsideRecordsNeedClusterAndTopicPermissions(t *testing.T) {
	for _, test := range []struct {
		denied  access.Operation
		deletes bool
		want    moldau.Code
	}{
		{access.Alter, false, moldau.ClusterAuthorizationFailed},
		{access.Alter, true, moldau.ClusterAuthorizationFailed},
		{access.Read, false, moldau.ClusterAuthorizationFailed},
		{access.Delete, true, moldau.ClusterAuthorizationFailed},
		{access.Read, true, moldau.None},
	} {
		h := newHarness(t)
		stray := new(oneStray)
		h.StrayLogs = stray
		h.auth.deny = func(a access.Action) bool { return a.Operation == test.denied }
		req := kmsg.NewPtrDescribeLogDirsRequest()
		encoded, _ := json.Marshal(wire.SetAsideRequest{Delete: test.deletes})
		req.UnknownTags.Set(wire.SetAsideOperationTag, encoded)
		got := moldau.Code(call[*kmsg.DescribeLogDirsResponse](h, req, 4).ErrorCode)
		if got != test.want || stray.deleted != (test.want == moldau.None) {
			t.Errorf("%+v: the code is %v, and deleted is %v", test, got, stray.deleted)
		}
	}
}
