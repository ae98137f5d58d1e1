package wire

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

func TestReplicaFetchMatchesKmsg(t *testing.T) {
	a, b := ident.TopicID{1}, ident.TopicID{2}
	position := FetchPartition{
		Index:            3,
		LeaderEpoch:      4,
		Offset:           5,
		LastFetchedEpoch: 6,
		LogStart:         7,
		MaxBytes:         8,
		HighWatermark:    9,
	}
	q := ReplicaFetch{
		Replica:      10,
		ReplicaEpoch: 11,
		MaxWaitMs:    12,
		MinBytes:     13,
		MaxBytes:     14,
		SessionID:    15,
		SessionEpoch: 16,
		Partitions:   []ReplicaFetchPartition{{a, position}, {a, position}, {b, position}},
		Forgotten:    []ReplicaFetchPartition{{b, position}},
	}
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition = 3
	p.CurrentLeaderEpoch = 4
	p.FetchOffset = 5
	p.LastFetchedEpoch = 6
	p.LogStartOffset = 7
	p.PartitionMaxBytes = 8
	p.HighWatermark = 9
	want := kmsg.NewPtrFetchRequest()
	want.Version = ReplicaFetchVersion
	want.ReplicaState.ID = 10
	want.ReplicaState.Epoch = 11
	want.MaxWaitMillis = 12
	want.MinBytes = 13
	want.MaxBytes = 14
	want.SessionID = 15
	want.SessionEpoch = 16
	want.Topics = []kmsg.FetchRequestTopic{
		{
			TopicID:    a,
			Partitions: []kmsg.FetchRequestTopicPartition{p, p},
		}, {TopicID: b, Partitions: []kmsg.FetchRequestTopicPartition{p}},
	}
	want.ForgottenTopics = []kmsg.FetchRequestForgottenTopic{{TopicID: b, Partitions: []int32{3}}}
	got := q.AppendTo(nil)
	if !bytes.Equal(got, want.AppendTo(nil)) {
		t.Errorf("got  %x\nwant %x", got, want.AppendTo(nil))
	}
	if n := testing.AllocsPerRun(10, func() { got = q.AppendTo(got[:0]) }); n > 0 {
		t.Errorf("encoding allocates %v times", n)
	}
}

func sampleReplicaFetchResponse() []byte {
	var w FetchResponse
	w.Begin(nil, ReplicaFetchVersion, 0, errcode.None, 1, 1)
	w.Topic(nil, ident.TopicID{2}, 2)
	w.Partition(FetchResult{
		Index:              3,
		HighWatermark:      4,
		LogStart:           5,
		CompactionRemovals: CompactionRemovals{6, 7},
		Aborted:            []AbortedTransaction{{1, 1}},
	}, 2)
	w.Partition(FetchResult{
		Index:     7,
		Code:      errcode.FencedLeaderEpoch,
		Diverging: &EpochEndOffset{8, 9},
		Leader:    &CurrentLeader{},
	}, 0)
	body, at := w.End(nil), w.Splices[0].At
	return bytes.Join([][]byte{body[:at], body[at:]}, []byte("ab"))
}

func TestParseReplicaFetchResponse(t *testing.T) {
	var got ReplicaFetchResponse
	body := sampleReplicaFetchResponse()
	want := ReplicaFetchResponse{SessionID: 1, Partitions: []FetchedPartition{
		{
			Topic:              ident.TopicID{2},
			Index:              3,
			HighWatermark:      4,
			LogStart:           5,
			CompactionRemovals: CompactionRemovals{6, 7},
			Diverging:          EpochEndOffset{-1, -1},
			Records:            []byte("ab"),
		},
		{
			Topic:     ident.TopicID{2},
			Index:     7,
			Code:      errcode.FencedLeaderEpoch,
			Diverging: EpochEndOffset{8, 9},
			Records:   []byte{},
		},
	}}
	if err := got.Parse(body); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v\nwant %+v", got, err, want)
	}
	if n := testing.AllocsPerRun(10, func() { _ = got.Parse(body) }); n > 0 {
		t.Errorf("parsing allocates %v times", n)
	}
	for n := range body {
		if got.Parse(body[:n]) == nil {
			t.Errorf("accepted the first %d of %d bytes", n, len(body))
		}
	}
}

func FuzzFollowerMessages(f *testing.F) {
	f.Add(sampleReplicaFetchResponse())
	f.Fuzz(func(t *testing.T, body []byte) {
		_ = new(ReplicaFetchResponse).Parse(body) // must not panic
		if q, err := ParseWakeFetch(body); err == nil && !bytes.HasPrefix(body, q.AppendTo(nil)) {
			t.Errorf("%+v encodes differently", q)
		}
		if q, err := ParseVerifyLog(body); err == nil && !bytes.HasPrefix(body, q.AppendTo(nil)) {
			t.Errorf("%+v encodes differently", q)
		}
	})
}
