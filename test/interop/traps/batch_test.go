package traps

import (
	"encoding/binary"
	"hash/crc32"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Error codes that the tests expect.
const (
	offsetOutOfRange       = 1
	unknownTopicOrPart     = 3
	leaderNotAvailable     = 5
	notLeader              = 6
	invalidConfig          = 40
	invalidTimestamp       = 32
	invalidTopic           = 17
	illegalSaslState       = 34
	unsupportedVersion     = 35
	policyViolation        = 44
	outOfOrderSequence     = 45
	invalidProducerEpoch   = 47
	duplicateSequence      = 46
	securityDisabled       = 54
	unknownTopicID         = 100
	inconsistentTopicID    = 103
	unsupportedCompression = 76
	fencedLeaderEpoch      = 74
	unknownLeaderEpoch     = 75
	offsetNotAvailable     = 78
)

// batch describes a v2 record batch. The zero values describe a non-idempotent producer.
type batch struct {
	values      []string
	codec       int16
	compress    func(plain []byte) []byte // required if codec is set
	timestampMs int64                     // of all records; 0 means now
	leaderEpoch int32                     // as sent by the client
	idempotent  bool
	producer    int64
	epoch       int16
	sequence    int32
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// bytes encodes the batch with a valid CRC.
func (b batch) bytes() []byte {
	if b.timestampMs == 0 {
		b.timestampMs = time.Now().UnixMilli()
	}
	var records []byte
	for i, v := range b.values {
		r := kmsg.Record{OffsetDelta: int32(i), Key: []byte("key"), Value: []byte(v)}
		r.Length = int32(len(r.AppendTo(nil)) - 1) // a length of 0 takes one byte
		records = r.AppendTo(records)
	}
	if b.codec != 0 {
		records = b.compress(records)
	}
	rb := kmsg.RecordBatch{
		Length:               int32(49 + len(records)),
		PartitionLeaderEpoch: b.leaderEpoch,
		Magic:                2,
		Attributes:           b.codec,
		LastOffsetDelta:      int32(len(b.values) - 1),
		FirstTimestamp:       b.timestampMs,
		MaxTimestamp:         b.timestampMs,
		ProducerID:           -1,
		ProducerEpoch:        -1,
		FirstSequence:        -1,
		NumRecords:           int32(len(b.values)),
		Records:              records,
	}
	if b.idempotent {
		rb.ProducerID = b.producer
		rb.ProducerEpoch = b.epoch
		rb.FirstSequence = b.sequence
	}
	raw := rb.AppendTo(nil)
	setCRC(raw)
	return raw
}

// setCRC computes and stores the CRC of an encoded batch.
func setCRC(raw []byte) { binary.BigEndian.PutUint32(raw[17:], crc32.Checksum(raw[21:], castagnoli)) }

// newProduceRequest returns a request that sends one batch to partition 0 of the named topic.
func newProduceRequest(topic string, raw []byte) *kmsg.ProduceRequest {
	req := kmsg.NewPtrProduceRequest()
	req.Acks, req.TimeoutMillis = -1, 10_000
	req.Topics = []kmsg.ProduceRequestTopic{
		{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: raw}}},
	}
	return req
}

// produce sends a batch with Produce v9, which uses topic names, and returns the partition's
// response.
func produce(c *client, topic string, b batch) kmsg.ProduceResponseTopicPartition {
	c.t.Helper()
	return roundTrip[*kmsg.ProduceResponse](c, 9, newProduceRequest(topic, b.bytes())).Topics[0].Partitions[0]
}

// mustProduce sends a batch and returns its base offset. It fails the test on an error.
func mustProduce(c *client, topic string, b batch) int64 {
	c.t.Helper()
	p := produce(c, topic, b)
	if p.ErrorCode != 0 {
		c.t.Fatalf("Produce: error %d %s", p.ErrorCode, stringOrEmpty(p.ErrorMessage))
	}
	return p.BaseOffset
}

func stringOrEmpty(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// newFetchRequest returns a sessionless, non-blocking fetch of partition 0 of the named topic.
func newFetchRequest(topic string, offset int64) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.ReplicaID = -1
	req.MaxBytes = 50 << 20
	req.SessionEpoch = -1
	p := kmsg.NewFetchRequestTopicPartition()
	p.FetchOffset = offset
	p.PartitionMaxBytes = 1 << 20
	p.CurrentLeaderEpoch = -1
	req.Topics = []kmsg.FetchRequestTopic{{Topic: topic, Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	return req
}

// fetch reads from an offset with Fetch v12, which uses topic names. It retries until the partition
// has a leader but does not wait for records.
func fetch(c *client, topic string, offset int64) (p kmsg.FetchResponseTopicPartition) {
	c.t.Helper()
	eventually(c.t, responseTimeout, func() string {
		p = roundTrip[*kmsg.FetchResponse](c, 12, newFetchRequest(topic, offset)).Topics[0].Partitions[0]
		return map[bool]string{true: "the partition has no leader"}[p.ErrorCode == notLeader]
	})
	return p
}

// decodeBatches decodes fetched record batches. A truncated batch or a bad CRC fails the test.
func decodeBatches(c *client, raw []byte) []kmsg.RecordBatch {
	c.t.Helper()
	var out []kmsg.RecordBatch
	for len(raw) > 0 {
		if len(raw) < 61 || len(raw) < 12+int(binary.BigEndian.Uint32(raw[8:])) {
			c.t.Fatalf("a fetch returned a truncated batch: %d bytes", len(raw))
		}
		size := 12 + int(binary.BigEndian.Uint32(raw[8:]))
		var b kmsg.RecordBatch
		if err := b.ReadFrom(raw[:size]); err != nil {
			c.t.Fatal(err)
		}
		if crc32.Checksum(raw[21:size], castagnoli) != uint32(b.CRC) {
			c.t.Fatalf("the batch at offset %d has a wrong checksum", b.FirstOffset)
		}
		out, raw = append(out, b), raw[size:]
	}
	return out
}
