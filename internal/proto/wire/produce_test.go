package wire

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// toKmsg converts the view to the struct that kmsg decodes from the same bytes, without unknown
// tags.
func (r *ProduceRequest) toKmsg(version int16) *kmsg.ProduceRequest {
	out := kmsg.NewPtrProduceRequest()
	out.Version = version
	out.Acks = r.Acks
	out.TimeoutMillis = r.TimeoutMs
	out.TransactionID = stringPtr(r.TransactionalID)
	for topic := range r.Topics() {
		t := kmsg.ProduceRequestTopic{Topic: string(topic.Name), TopicID: topic.ID}
		for p := range topic.Partitions() {
			t.Partitions = append(t.Partitions, kmsg.ProduceRequestTopicPartition{
				Partition: p.Index,
				Records:   p.Records,
			})
		}
		out.Topics = append(out.Topics, t)
	}
	return out
}

func stringPtr(b []byte) *string {
	if b == nil {
		return nil
	}
	s := string(b)
	return &s
}

// checkProduce checks that ParseProduce and kmsg decode body to the same request.
func checkProduce(t *testing.T, version int16, body []byte) {
	t.Helper()
	view, err := ParseProduce(version, body)
	if validatorErr := validateBody(Produce, version, body, 1<<40).ok(); validatorErr != (err == nil) {
		t.Fatalf("v%d %x: the validator returned %v, ParseProduce %v", version, body, validatorErr, err)
	}
	if err != nil {
		return
	}
	want := kmsg.NewPtrProduceRequest()
	want.Version = version
	if err := want.ReadFrom(body); err != nil {
		t.Fatalf("v%d %x: kmsg says %v", version, body, err)
	}
	got := view.toKmsg(version)
	if g, w := got.AppendTo(nil), withoutTags(want).AppendTo(nil); !bytes.Equal(g, w) {
		t.Fatalf("v%d: got %+v, kmsg %+v", version, got, want)
	}
	partitions := 0
	for topic := range view.Topics() {
		partitions += topic.PartitionCount
	}
	if view.TopicCount != len(want.Topics) || view.PartitionCount != partitions {
		t.Fatalf("v%d: want %d topics with %d partitions, got %d with %d", version, len(want.Topics), partitions,
			view.TopicCount, view.PartitionCount)
	}
}

// withoutTags removes all unknown tags from a kmsg message.
func withoutTags[T any](message T) T {
	var clear func(reflect.Value)
	clear = func(v reflect.Value) {
		switch v.Kind() {
		case reflect.Pointer:
			if !v.IsNil() {
				clear(v.Elem())
			}
		case reflect.Slice:
			for i := range v.Len() {
				clear(v.Index(i))
			}
		case reflect.Struct:
			if tags, ok := v.Addr().Interface().(*kmsg.Tags); ok {
				*tags = kmsg.Tags{}
				return
			}
			for i := range v.NumField() {
				clear(v.Field(i))
			}
		}
	}
	clear(reflect.ValueOf(message))
	return message
}

func TestProduceAgreesWithKmsg(t *testing.T) {
	rng := rand.New(rand.NewPCG(9, 10))
	for version := ProduceVersions.Min; version <= ProduceVersions.Max; version++ {
		for range 500 {
			body := randomRequest(rng, Produce, version).AppendTo(nil)
			checkProduce(t, version, body)
			checkProduce(t, version, append(body, 1, 2, 3))
			body[rng.IntN(len(body))] = byte(rng.IntN(256))
			checkProduce(t, version, body)
			checkProduce(t, version, body[:rng.IntN(len(body))])
		}
	}
	for _, version := range []int16{-1, 0, 2, 14} {
		if _, err := ParseProduce(version, nil); err == nil {
			t.Errorf("unsupported version %d was accepted", version)
		}
	}
}

// Appending to one partition's Records must not overwrite the next partition's data.
func TestProduceRecordsHaveNoSpareCapacity(t *testing.T) {
	view, err := ParseProduce(9, produceBody(9, 2, 10))
	if err != nil {
		t.Fatal(err)
	}
	for topic := range view.Topics() {
		for p := range topic.Partitions() {
			if len(p.Records) != 10 || cap(p.Records) != 10 {
				t.Errorf("records of length %d and capacity %d", len(p.Records), cap(p.Records))
			}
		}
	}
}

// produceBody encodes a Produce request for one topic, with size bytes of records per partition.
func produceBody(version int16, partitions, size int) []byte {
	request := kmsg.NewPtrProduceRequest()
	request.Version = version
	request.Acks = -1
	request.TimeoutMillis = 30000
	topic := kmsg.ProduceRequestTopic{Topic: "page-views"}
	for i := range partitions {
		topic.Partitions = append(topic.Partitions, kmsg.ProduceRequestTopicPartition{
			Partition: int32(i),
			Records:   bytes.Repeat([]byte{'r'}, size),
		})
	}
	request.Topics = []kmsg.ProduceRequestTopic{topic}
	return request.AppendTo(nil)
}

// respondToProduce parses a request and appends a response in which every partition succeeds.
func respondToProduce(dst []byte, version int16, body []byte) ([]byte, error) {
	q, err := ParseProduce(version, body)
	if err != nil {
		return nil, err
	}
	w := NewProduceResponse(dst, version, q.TopicCount)
	for topic := range q.Topics() {
		w.Topic(topic.Name, topic.ID, topic.PartitionCount)
		for p := range topic.Partitions() {
			w.Partition(ProduceResult{
				Index:         p.Index,
				BaseOffset:    moldau.Offset(len(p.Records)),
				LogAppendTime: moldau.NoTimestamp,
			})
		}
	}
	return w.End(0, nil), nil
}

func TestProduceAllocatesNothing(t *testing.T) {
	for _, version := range []int16{3, 8, 12, 13} {
		body, dst := produceBody(version, 3, 100), make([]byte, 0, 1024)
		if n := testing.AllocsPerRun(100, func() {
			if _, err := respondToProduce(dst, version, body); err != nil {
				t.Error(err)
			}
		}); n != 0 {
			t.Errorf("v%d: %v allocations to parse and respond to a Produce request", version, n)
		}
	}
}

// ProduceResponse produces the same bytes as kmsg.
func TestProduceResponseAgreesWithKmsg(t *testing.T) {
	rng := rand.New(rand.NewPCG(11, 12))
	for version := ProduceVersions.Min; version <= ProduceVersions.Max; version++ {
		for range 300 {
			want := kmsg.NewPtrProduceResponse()
			fill(rng, reflect.ValueOf(want).Elem(), false)
			want.Version = version
			w := NewProduceResponse([]byte("before"), version, len(want.Topics))
			for i := range want.Topics {
				topic := &want.Topics[i]
				w.Topic([]byte(topic.Topic), topic.TopicID, len(topic.Partitions))
				for j := range topic.Partitions {
					w.Partition(produceResult(rng, version, &topic.Partitions[j]))
				}
			}
			if version < 10 {
				want.Brokers = nil
			}
			var nodes []NodeEndpoint
			for i := range want.Brokers {
				b := &want.Brokers[i]
				b.Rack = nilIfEmpty(b.Rack)
				nodes = append(nodes, NodeEndpoint{ident.BrokerID(b.NodeID), b.Host, b.Port, deref(b.Rack)})
			}
			got := w.End(want.ThrottleMillis, nodes)
			if expect := want.AppendTo([]byte("before")); !bytes.Equal(got, expect) {
				t.Fatalf("v%d: %+v\ngot  %x\nkmsg %x", version, want, got, expect)
			}
		}
	}
}

// produceResult converts p to a ProduceResult. It adjusts p so that empty messages are null and
// tagged fields appear only in versions that have them.
func produceResult(rng *rand.Rand, version int16, p *kmsg.ProduceResponseTopicPartition) ProduceResult {
	p.ErrorMessage = nilIfEmpty(p.ErrorMessage)
	r := ProduceResult{
		Index:         p.Partition,
		Code:          errcode.Code(p.ErrorCode),
		BaseOffset:    moldau.Offset(p.BaseOffset),
		LogAppendTime: moldau.Timestamp(p.LogAppendTime),
		LogStart:      moldau.Offset(p.LogStartOffset),
		ErrorMessage:  deref(p.ErrorMessage),
	}
	for i := range p.ErrorRecords {
		e := &p.ErrorRecords[i]
		e.ErrorMessage = nilIfEmpty(e.ErrorMessage)
		r.RecordErrors = append(r.RecordErrors, RecordError{e.RelativeOffset, deref(e.ErrorMessage)})
	}
	r.Leader = &CurrentLeader{ident.BrokerID(p.CurrentLeader.LeaderID), ident.LeaderEpoch(p.CurrentLeader.LeaderEpoch)}
	if version < 10 || rng.IntN(2) == 0 {
		p.CurrentLeader = kmsg.NewProduceResponseTopicPartitionCurrentLeader()
		if version >= 10 {
			r.Leader = nil
		}
	}
	return r
}

func nilIfEmpty(s *string) *string {
	if s != nil && *s == "" {
		return nil
	}
	return s
}

func deref(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

func TestProduceResponseAssertsDeclaredCounts(t *testing.T) {
	for name, f := range map[string]func(w *ProduceResponse){
		"a topic is missing":     func(w *ProduceResponse) { w.End(0, nil) },
		"a partition is missing": func(w *ProduceResponse) { w.Topic(nil, ident.TopicID{}, 1); w.End(0, nil) },
		"a partition too many": func(w *ProduceResponse) {
			w.Topic(nil, ident.TopicID{}, 0)
			w.Partition(ProduceResult{})
		},
		"a topic too many": func(w *ProduceResponse) {
			w.Topic(nil, ident.TopicID{}, 0)
			w.Topic(nil, ident.TopicID{}, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			defer func() {
				if recover() == nil {
					t.Error("no panic")
				}
			}()
			w := NewProduceResponse(nil, 9, 1)
			f(&w)
		})
	}
}

func BenchmarkProduce(b *testing.B) {
	body, dst := produceBody(12, 1, 64<<10), make([]byte, 0, 1024)
	b.ReportAllocs()
	for b.Loop() {
		if _, err := respondToProduce(dst, 12, body); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkProduceByKmsg processes the same request and response with kmsg, for comparison.
func BenchmarkProduceByKmsg(b *testing.B) {
	body, dst := produceBody(12, 1, 64<<10), make([]byte, 0, 1024)
	b.ReportAllocs()
	for b.Loop() {
		var q kmsg.ProduceRequest
		q.Version = 12
		if err := q.ReadFrom(body); err != nil {
			b.Fatal(err)
		}
		r := kmsg.ProduceResponse{Version: 12}
		for _, t := range q.Topics {
			topic := kmsg.ProduceResponseTopic{Topic: t.Topic}
			for _, p := range t.Partitions {
				result := kmsg.NewProduceResponseTopicPartition()
				result.Partition, result.BaseOffset = p.Partition, int64(len(p.Records))
				topic.Partitions = append(topic.Partitions, result)
			}
			r.Topics = append(r.Topics, topic)
		}
		_ = r.AppendTo(dst)
	}
}
