package restproxy

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json/jsontext"
	"fmt"
	"math"
	"math/rand/v2"
	"regexp"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/proto/record"
)

const (
	// encodedBytesMax limits the records of a request in memory. The defaults of a schema, or empty headers,
	// can make them much larger than their JSON.
	encodedBytesMax = 2 * bodyBytesMax
	// The memory of a record and of a header, apart from their contents.
	recordOverhead, headerOverhead = 512, 64
	// timestampMax is the last millisecond that clients with 64-bit nanoseconds can read, in the year 2262.
	timestampMax = math.MaxInt64 / int64(time.Millisecond)
)

// An encoder converts a JSON value other than null to the bytes of a key or value. It may overwrite the JSON.
type encoder func(jsontext.Value) ([]byte, error)

func isNull(v jsontext.Value) bool { return len(v) == 0 || v.Kind() == 'n' }

// encode returns nil for a null or absent value, and never for another one.
func (e encoder) encode(v jsontext.Value) ([]byte, error) {
	if isNull(v) {
		return nil, nil
	}
	b, err := e(v)
	if b == nil {
		b = []byte{}
	}
	return b, err
}

// encodeJSON removes whitespace and needless escapes, so that equal keys are equal bytes. Numbers keep all
// their digits, and objects their order.
func encodeJSON(v jsontext.Value) ([]byte, error) {
	has := func(c byte) bool { return bytes.IndexByte(v, c) >= 0 } // much faster than ContainsAny
	mayHaveSpace := v.Kind() != '"' && (has(' ') || has('\n') || has('\t') || has('\r'))
	if !mayHaveSpace && !has('\\') {
		return v, nil
	}
	err := v.Format()
	return v, err
}

func encodeText(v jsontext.Value) ([]byte, error) {
	if v.Kind() != '"' {
		return nil, unprocessable("a string is required")
	}
	if bytes.IndexByte(v, '\\') < 0 {
		return v[1 : len(v)-1], nil
	}
	return jsontext.AppendUnquote(nil, v)
}

func encodeBinary(v jsontext.Value) ([]byte, error) {
	text, err := encodeText(v)
	if err != nil {
		return nil, err
	}
	encoding := base64.StdEncoding
	if !bytes.HasSuffix(text, []byte("=")) {
		encoding = base64.RawStdEncoding
	}
	// Decoding in place is safe, because the output is shorter than the input that has been read.
	b, err := encoding.AppendDecode(text[:0], text)
	if err != nil {
		return nil, unprocessable("%v", err)
	}
	return b, nil
}

// header is a record header. v2 calls its name "key", and v3 "name".
type header struct {
	Key   *string        `json:"key"`
	Name  *string        `json:"name"`
	Value jsontext.Value `json:"value"` // base64
}

func parseHeaders(text jsontext.Value) ([]moldau.Header, error) {
	if isNull(text) {
		return nil, nil
	}
	var headers list[header]
	if err := unmarshal(text, &headers); err != nil {
		return nil, err
	}
	if len(headers) >= admin.RecordHeadersMax {
		return nil, errorf(codeTooLarge, "a record must have fewer than %d headers", admin.RecordHeadersMax)
	}
	parsed := make([]moldau.Header, len(headers))
	for i, h := range headers {
		// Exactly one of the two must be set.
		switch {
		case (h.Key == nil) == (h.Name == nil):
			return nil, badRequest("a header needs either a key or a name")
		case h.Key != nil:
			parsed[i].Key = []byte(*h.Key)
		default:
			parsed[i].Key = []byte(*h.Name)
		}
		if plain := bytes.Trim(h.Value, `"`); string(parsed[i].Key) == record.DelayHeader && plainNumber.Match(plain) {
			parsed[i].Value = plain
			continue
		}
		var err error
		if parsed[i].Value, err = encoder(encodeBinary).encode(h.Value); err != nil {
			return nil, err
		}
	}
	return parsed, nil
}

// draft is a record as either version of the API describes it.
type draft struct {
	key, value, headers      jsontext.Value
	keyEncoder, valueEncoder encoder
	partition                *int32
	timestamp                *int64 // Unix milliseconds
}

// producer converts the records of a request, and writes them to one topic.
type producer struct {
	rq          *request
	topic       topic
	partitioner kgo.TopicPartitioner
	keyed       kgo.Record // the argument of the partitioner, which is reused
	// keyless is the partition of all records without a key, which thus keep their order.
	keyless int32
	now     moldau.Timestamp            // the default timestamp
	bytes   int                         // of the records in memory
	formats map[formatChoice]resolution // caches the schemas that this request has looked up
	turn    turn                        // measures how long the request has had the CPU
}

// beginProduce checks the permission, and reads the parameters. q.finish rejects those that were
// not read.
func (rq *request) beginProduce() error {
	q := rq.query()
	// Avro data is in the JSON encoding of Avro's specification, or in the readable form that a
	// read returns.
	if q.unread.Has("avro_form") {
		rq.avroForm = q.choice("avro_form", "standard", "readable")
	}
	q.text("async", "") // clients of Strimzi's bridge send it, and get the outcome all the same
	return cmp.Or(rq.authorizeWrite(), q.finish())
}

func (rq *request) authorizeWrite() error {
	return rq.authorize(access.Write, access.Topic, rq.r.PathValue("topic"))
}

// newProducer borrows a client, and creates the topic if the brokers and the ACLs allow that.
func (rq *request) newProducer(ctx context.Context) (*producer, error) {
	name := rq.r.PathValue("topic")
	if err := rq.borrowClient(producing); err != nil { // first waits for the user's produce quota
		return nil, err
	}
	mayCreate := rq.may(access.Create, access.Topic, name) || rq.may(access.Create, access.Cluster, access.ClusterName)
	t, err := rq.client.findTopic(ctx, name, mayCreate)
	if err != nil {
		return nil, err
	}
	p := &producer{
		rq:          rq,
		topic:       t,
		now:         moldau.Timestamp(time.Now().UnixMilli()),
		partitioner: kgo.StickyKeyPartitioner(nil /* Kafka's hash */).ForTopic(name),
		formats:     map[formatChoice]resolution{},
	}
	// Records without a key go to a random partition, if possible one that has a leader.
	first := rand.IntN(len(t.leaders))
	for i := range t.leaders {
		p.keyless = int32((first + i) % len(t.leaders))
		if t.leaders[p.keyless] >= 0 {
			break
		}
	}
	return p, nil
}

// build converts a record, and chooses its partition. The caller must run it inside
// request.compute, which limits how many requests use the CPU. From time to time, build lets the
// others go first.
func (p *producer) build(ctx context.Context, d draft) (r outgoing, err error) {
	if p.bytes > encodedBytesMax {
		return r, errorf(codeTooLarge, "the encoded records exceed %d bytes; send fewer at a time", encodedBytesMax)
	}
	if p.turn.isOver() {
		if err := ctx.Err(); err != nil {
			return r, err
		}
		// The reservation only grows, because the body is still in memory.
		if err := p.rq.reserveTotal(max(p.rq.reserved, p.bytes)); err != nil {
			return r, err
		}
		p.rq.withoutCPU(ctx, func() {}) // yield to the requests that wait
		p.turn = turn{}
	}
	r.Timestamp = p.now
	if r.Key, err = d.keyEncoder.encode(d.key); err != nil {
		return r, within("key", err)
	}
	if r.Value, err = d.valueEncoder.encode(d.value); err != nil {
		return r, within("value", err)
	}
	if r.Headers, err = parseHeaders(d.headers); err != nil {
		return r, within("headers", err)
	}
	if d.timestamp != nil {
		if *d.timestamp < 0 || *d.timestamp > timestampMax {
			return r, unprocessable("the timestamp must be in the years 1970 to 2262, and a number is milliseconds")
		}
		r.Timestamp = moldau.Timestamp(*d.timestamp)
	}
	r.partition = p.partitionOf(r.Key)
	if d.partition != nil {
		r.partition = *d.partition
	}
	p.bytes += recordOverhead + len(r.Key) + len(r.Value) + len(d.headers) + headerOverhead*len(r.Headers)
	return r, p.topic.checkPartition(r.partition)
}

func (p *producer) partitionOf(key []byte) int32 {
	if key == nil {
		return p.keyless
	}
	p.keyed.Key = key
	return int32(p.partitioner.Partition(&p.keyed, len(p.topic.leaders)))
}

// summarize returns the failure that decides the status of a request with total outcomes, or nil if there are
// no failures. A client that checks only the status must not take a partial failure for a success.
func summarize(failures []*apiError, total int, noun string) *apiError {
	if len(failures) == 0 {
		return nil
	}
	return within(fmt.Sprintf("%d of %d %s failed", len(failures), total, noun), failures[0])
}

// plainNumber matches a delay that is not in base64, in which it would begin with a letter.
var plainNumber = regexp.MustCompile(`^\d+(\.\d+)?$`)
