package api

import (
	"encoding/json"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/proto/errcode"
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
		want    errcode.Code
	}{
		{access.Alter, false, errcode.ClusterAuthorizationFailed},
		{access.Alter, true, errcode.ClusterAuthorizationFailed},
		{access.Read, false, errcode.ClusterAuthorizationFailed},
		{access.Delete, true, errcode.ClusterAuthorizationFailed},
		{access.Read, true, errcode.None},
	} {
		h := newHarness(t)
		stray := new(oneStray)
		h.StrayLogs = stray
		h.auth.deny = func(a access.Action) bool { return a.Operation == test.denied }
		req := kmsg.NewPtrDescribeLogDirsRequest()
		encoded, _ := json.Marshal(wire.SetAsideRequest{Delete: test.deletes})
		req.UnknownTags.Set(wire.SetAsideOperationTag, encoded)
		got := errcode.Code(call[*kmsg.DescribeLogDirsResponse](h, req, 4).ErrorCode)
		if got != test.want || stray.deleted != (test.want == errcode.None) {
			t.Errorf("%+v: the code is %v, and deleted is %v", test, got, stray.deleted)
		}
	}
}
