package snapshot

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/failover"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/schema"
)

// newKeeperSince returns the Keeper of a mirror that has copied a topic for some time, without a snapshot.
// The source gives the responses in turn, and nil stands for none.
func newKeeperSince(copying time.Duration, responses []*kmsg.DescribeLogDirsResponse) *Keeper {
	id := ident.TopicID{1}
	began := time.Now().Add(-copying)
	im, _ := metadata.Empty().Apply(0, 0, []schema.Record{
		&schema.Mirror{Name: "prod"},
		&schema.Topic{Name: "t", ID: id},
		&schema.MirrorTopic{TopicID: id, Mirror: "prod", State: schema.Mirroring, ChangedMs: began.UnixMilli()},
	})
	return NewKeeper(KeeperOptions{
		Env:    env.Real(),
		Mirror: "prod",
		Image:  func() *metadata.Image { return im },
		Source: func(context.Context, kmsg.Request) (kmsg.Response, error) {
			resp := responses[0]
			responses = responses[1:]
			if resp == nil {
				return nil, errors.New("unreachable")
			}
			return resp, nil
		},
		Queues:    func(context.Context) ([]schema.SnapshotOffset, error) { return nil, nil },
		Positions: func(context.Context) failover.Positions { return nil },
	})
}

func TestWarningWithoutAFirstSnapshot(t *testing.T) {
	type responses = []*kmsg.DescribeLogDirsResponse
	fromMoldau := func(code errcode.Code, body string) *kmsg.DescribeLogDirsResponse {
		resp := &kmsg.DescribeLogDirsResponse{ErrorCode: int16(code)}
		resp.UnknownTags.Set(Tag, []byte(body))
		return resp
	}
	failed := fromMoldau(errcode.None, `{"error": "t-0 has no leader"}`)
	denied := fromMoldau(errcode.ClusterAuthorizationFailed, `{}`)
	unusable := fromMoldau(errcode.None, `{"snapshot": {"topics": {"other": {}}}}`)
	fromKafka := new(kmsg.DescribeLogDirsResponse)
	for name, c := range map[string]struct {
		copying   time.Duration
		responses responses
		warns     bool
	}{
		"failed":            {copying: time.Hour, responses: responses{failed}, warns: true},
		"denied":            {copying: time.Hour, responses: responses{denied}, warns: true},
		"unusable":          {copying: time.Hour, responses: responses{unusable}, warns: true},
		"then unreachable":  {copying: time.Hour, responses: responses{failed, nil}, warns: true},
		"just begun":        {responses: responses{failed}},
		"Kafka":             {copying: time.Hour, responses: responses{fromKafka}},
		"unreachable Kafka": {copying: time.Hour, responses: responses{fromKafka, nil}},
	} {
		k := newKeeperSince(c.copying, c.responses)
		for range c.responses {
			if k.commitNext(t.Context()) == nil {
				t.Fatalf("%s: a snapshot was committed", name)
			}
		}
		if warnings := k.Warnings(); (len(warnings) > 0) != c.warns {
			t.Errorf("%s: the warnings are %q", name, warnings)
		}
	}
}
