package wire

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
)

// checkOffsetCommit compares what DecodeOffsetCommit and Decode make of the same bytes, and its
// response with that of kmsg.
func checkOffsetCommit(t *testing.T, version int16, body []byte) {
	t.Helper()
	got, err := DecodeOffsetCommit(version, body, 1<<40)
	decoded, theirs := Decode(OffsetCommit, version, body, 1<<40)
	if (err == nil) != (theirs == nil) {
		t.Fatalf("v%d %x: Decode says %v, DecodeOffsetCommit %v", version, body, theirs, err)
	}
	if err != nil {
		return
	}
	for p := range got.Partitions() {
		p.Code = moldau.Code(p.Next)
	}
	req := decoded.(*kmsg.OffsetCommitRequest)
	want := OffsetCommitRequest{version, req.Generation, req.Group, req.MemberID, req.InstanceID, req.RetentionTimeMillis, []OffsetCommitTopic{}}
	resp := kmsg.OffsetCommitResponse{Version: version, ThrottleMillis: 7}
	for _, topic := range req.Topics {
		in := OffsetCommitTopic{topic.Topic, topic.TopicID, []OffsetCommitPartition{}}
		out := kmsg.OffsetCommitResponseTopic{Topic: topic.Topic, TopicID: topic.TopicID}
		for _, p := range topic.Partitions {
			in.Partitions = append(in.Partitions, OffsetCommitPartition{
				p.Partition, moldau.LeaderEpoch(p.LeaderEpoch), moldau.Offset(p.Offset), moldau.Timestamp(p.Timestamp), deref(p.Metadata), moldau.Code(p.Offset),
			})
			out.Partitions = append(out.Partitions, kmsg.OffsetCommitResponseTopicPartition{Partition: p.Partition, ErrorCode: int16(p.Offset)})
		}
		want.Topics, resp.Topics = append(want.Topics, in), append(resp.Topics, out)
	}
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("v%d: got %+v, kmsg %+v", version, got, want)
	}
	if got, want := got.AppendResponse([]byte("before"), 7), resp.AppendTo([]byte("before")); !bytes.Equal(got, want) {
		t.Fatalf("v%d: the response is %x, that of kmsg %x", version, got, want)
	}
}

func TestOffsetCommitKeepsItsBudget(t *testing.T) {
	req := kmsg.OffsetCommitRequest{Version: 9, Topics: make([]kmsg.OffsetCommitRequestTopic, 1000)}
	if _, err := DecodeOffsetCommit(9, req.AppendTo(nil), 10_000); !errors.Is(err, ErrBudget) {
		t.Errorf("1,000 topics in 10,000 bytes: %v", err)
	}
}

func TestOffsetCommitAgreesWithKmsg(t *testing.T) {
	rng := rand.New(rand.NewPCG(13, 14))
	for version := OffsetCommitVersions.Min; version <= OffsetCommitVersions.Max; version++ {
		for range 200 {
			body := randomRequest(rng, OffsetCommit, version).AppendTo(nil)
			checkOffsetCommit(t, version, body)
			checkOffsetCommit(t, version, append(body, 1, 2, 3))
			body[rng.IntN(len(body))] = byte(rng.IntN(256))
			checkOffsetCommit(t, version, body)
			checkOffsetCommit(t, version, body[:rng.IntN(len(body))])
		}
	}
}
