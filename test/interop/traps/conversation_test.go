package traps

import (
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/test/support/subject"
)

var (
	seed          = flag.Uint64("seed", 1, "random seed for TestHostileConversations")
	conversations = flag.Int("conversations", 400, "number of connections in TestHostileConversations")
)

// concurrency is the number of simultaneous connections.
const concurrency = 4

// TestHostileConversations fuzzes the broker over TCP. Each conversation pipelines random requests
// of all API keys and versions on one connection, with and without fetch sessions, and may corrupt
// or truncate a frame. The broker must stay up, log no panic, respond in order or close the
// connection, and serve a well-behaved client afterwards.
func TestHostileConversations(t *testing.T) {
	b := subject.Start(t, t.TempDir(), "auto.create.topics.enable=false")
	known := createTopic(dial(t, b.Address), uniqueName(t))
	served := advertisedVersions(dial(t, b.Address))
	var keys []kmsg.ApiVersionsResponseApiKey
	for key := range int16(100) { // fixed order, so that the seed determines the run
		if k, ok := served[key]; ok {
			keys = append(keys, k)
		}
	}
	var total atomic.Int64
	var clients sync.WaitGroup
	for n := range concurrency {
		clients.Go(func() {
			for i := n; i < *conversations && !t.Failed(); i += concurrency {
				h := &fuzzClient{
					Rand:    rand.New(rand.NewPCG(*seed, uint64(i))),
					keys:    keys,
					topic:   known.Topic,
					topicID: known.TopicID,
				}
				responses, err := h.converse(b.Address)
				total.Add(int64(responses))
				if err != nil || !b.Alive() {
					t.Errorf("conversation %d of seed %d: %v; broker alive: %v", i, *seed, err, b.Alive())
				}
			}
		})
	}
	clients.Wait()
	if t.Failed() {
		return
	}
	t.Logf("%d responses received", total.Load())
	if n := total.Load(); n < int64(*conversations) {
		t.Errorf("only %d responses received: the fuzzer is not generating valid requests", n)
	}
	c := dial(t, b.Address)
	topic := createTopic(c, uniqueName(t)+"-after").Topic
	if at := mustProduce(c, topic, batch{values: []string{"well"}}); at != 0 {
		t.Errorf("a well-behaved client produced at unexpected offset %d", at)
	}
	if n := len(decodeBatches(c, fetch(c, topic, 0).RecordBatches)); n != 1 {
		t.Errorf("a well-behaved client fetched %d batches", n)
	}
	if text := b.Output(); strings.Contains(text, "panic") || strings.Contains(text, "goroutine ") {
		t.Errorf("the broker log contains a panic")
	}
	b.Kill()
	b.Restart(t) // the data on disk must still be recoverable
	c = dial(t, b.Address)
	fetched := fetch(c, topic, 0)
	if n := len(decodeBatches(c, fetched.RecordBatches)); n != 1 {
		t.Errorf("after a restart a well-behaved client fetched %d batches, with error %d and high watermark %d",
			n, fetched.ErrorCode, fetched.HighWatermark)
	}
}

// fuzzClient generates random and malformed requests.
type fuzzClient struct {
	*rand.Rand
	keys    []kmsg.ApiVersionsResponseApiKey
	topic   string // an existing topic
	topicID [16]byte
	session int32 // from the last Fetch response
	epoch   int32
}

// chance returns true with a probability of n percent.
func (fc *fuzzClient) chance(n int) bool { return fc.IntN(100) < n }

// converse sends requests on one connection and returns the number of responses. It fails if
// responses are out of order, or if the broker neither responds nor closes the connection.
func (fc *fuzzClient) converse(address string) (responses int, err error) {
	c, err := net.DialTimeout("tcp", address, responseTimeout)
	if err != nil {
		return 0, err
	}
	defer func() { _ = c.Close() }() // the broker may have closed it already
	format := kmsg.NewRequestFormatter(kmsg.FormatterClientID("hostile"))
	wellFormed := true // no frame has been corrupted, so responses must be in order
	var pending []kmsg.Request
	base := fc.Int32()
	for range 1 + fc.IntN(12) {
		req := fc.request()
		frame := format.AppendRequest(nil, req, base+int32(len(pending)))
		if fc.chance(15) {
			frame, wellFormed = fc.corruptFrame(frame), false
		}
		if err := c.SetWriteDeadline(time.Now().Add(responseTimeout)); err != nil {
			return 0, err
		}
		if _, err := c.Write(frame); err != nil {
			return responses, nil // the broker may close the connection
		}
		if p, ok := req.(*kmsg.ProduceRequest); !ok || p.Acks != 0 {
			pending = append(pending, req)
		}
		if !wellFormed {
			break
		}
	}
	if fc.chance(10) {
		return responses, nil // disconnect without reading
	}
	if tcp, ok := c.(*net.TCPConn); ok && !wellFormed {
		_ = tcp.CloseWrite() // a truncated frame will not be completed
	}
	for i, req := range pending {
		body, err := fc.read(c)
		if err != nil {
			return responses, fmt.Errorf("%s: %w", kmsg.NameForKey(req.Key()), err)
		}
		if body == nil {
			return responses, nil
		}
		if got := int32(binary.BigEndian.Uint32(body)); wellFormed && got != base+int32(i) {
			return responses, errors.New("the response to " + kmsg.NameForKey(req.Key()) + " is out of order")
		}
		responses++
		fc.trackSession(req, body[4:])
	}
	return responses, nil
}

// read reads one response. It returns nil if the connection was closed.
func (fc *fuzzClient) read(c net.Conn) ([]byte, error) {
	if err := c.SetReadDeadline(time.Now().Add(responseTimeout)); err != nil {
		return nil, err
	}
	var size [4]byte
	if _, err := io.ReadFull(c, size[:]); err != nil {
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return nil, errors.New("the broker neither responded nor closed the connection")
		}
		return nil, nil
	}
	n := binary.BigEndian.Uint32(size[:])
	if n < 4 || n > 100<<20 {
		return nil, errors.New("a response has an invalid length")
	}
	body := make([]byte, n)
	if _, err := io.ReadFull(c, body); err != nil {
		return nil, nil // closed mid-response
	}
	return body, nil
}

// trackSession remembers the fetch session of a response, so that later requests can continue it.
func (fc *fuzzClient) trackSession(req kmsg.Request, body []byte) {
	resp, ok := req.ResponseKind().(*kmsg.FetchResponse)
	if !ok {
		return
	}
	if resp.IsFlexible() {
		body = body[1:]
	}
	if resp.ReadFrom(body) == nil && resp.SessionID != 0 {
		fc.session, fc.epoch = resp.SessionID, fc.epoch+1
	}
}

// request returns a randomly filled request of an advertised API key, occasionally in an
// unsupported version.
func (fc *fuzzClient) request() kmsg.Request {
	k := fc.keys[fc.IntN(len(fc.keys))]
	if fc.chance(25) { // favor Produce and Fetch, which have the most state
		k = fc.keys[fc.IntN(2)]
	}
	req := kmsg.RequestForKey(k.ApiKey)
	version := k.MinVersion + int16(fc.IntN(int(k.MaxVersion-k.MinVersion)+1))
	if fc.chance(3) {
		version = k.MaxVersion + 1
	}
	req.SetVersion(min(version, req.MaxVersion()))
	fc.fill(reflect.ValueOf(req).Elem(), "", 0)
	switch req := req.(type) {
	case *kmsg.ApiVersionsRequest:
		if fc.chance(80) {
			req.ClientSoftwareName, req.ClientSoftwareVersion = "hostile", "1"
		}
	case *kmsg.ProduceRequest:
		req.Acks = int16(fc.IntN(4)) - 2
		req.TimeoutMillis = int32(fc.IntN(200))
	case *kmsg.FetchRequest:
		req.ReplicaID, req.MaxWaitMillis = -1, int32(fc.IntN(50))
		if fc.chance(60) {
			req.SessionID, req.SessionEpoch = fc.session, fc.epoch
		}
	case *kmsg.AddRaftVoterRequest:
		req.TimeoutMillis = 1 // it waits this long for the unknown node
	case *kmsg.UnregisterBrokerRequest:
		req.BrokerID |= 1 << 8 // keep the broker
	case *kmsg.DeleteTopicsRequest:
		req.TopicNames, req.Topics = nil, nil // keep the existing topic
	case *kmsg.IncrementalAlterConfigsRequest:
		req.ValidateOnly = true // keep the broker's config
	case *kmsg.AlterConfigsRequest:
		req.ValidateOnly = true
	}
	return req
}

// fill recursively sets v to random values: a mix of existing, plausible and invalid ones.
func (fc *fuzzClient) fill(v reflect.Value, name string, depth int) {
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			f := v.Type().Field(i)
			if f.IsExported() && f.Name != "Version" && f.Name != "UnknownTags" {
				fc.fill(v.Field(i), f.Name, depth)
			}
		}
	case reflect.Pointer:
		if fc.chance(80) {
			v.Set(reflect.New(v.Type().Elem()))
			fc.fill(v.Elem(), name, depth)
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			v.SetBytes(fc.blob(name))
			return
		}
		if fc.chance(10) || depth > 4 {
			return // null
		}
		n := fc.IntN(4)
		v.Set(reflect.MakeSlice(v.Type(), n, n))
		for i := range n {
			fc.fill(v.Index(i), name, depth+1)
		}
	case reflect.Array:
		if fc.chance(60) {
			v.Set(reflect.ValueOf(fc.topicID).Convert(v.Type()))
		} else {
			for i := range v.Len() {
				v.Index(i).SetUint(uint64(fc.IntN(256)))
			}
		}
	case reflect.String:
		v.SetString(fc.name())
	case reflect.Bool:
		v.SetBool(fc.chance(50))
	case reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		v.SetInt(truncated(fc.number(), v.Type().Bits()))
	case reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(uint64(fc.number()) & (1<<v.Type().Bits() - 1))
	case reflect.Float64:
		v.SetFloat(fc.NormFloat64() * 1e6)
	}
}

func truncated(n int64, bits int) int64 { return n << (64 - bits) >> (64 - bits) }

// number returns a random integer, usually a small one and sometimes a boundary value.
func (fc *fuzzClient) number() int64 {
	switch fc.IntN(10) {
	case 0:
		return fc.Int64() - fc.Int64()
	case 1:
		return 1<<63 - 1
	case 2:
		return -1 << 63
	case 3:
		return 1<<31 - 1
	case 4:
		return -1
	case 5, 6, 7:
		return 0
	default:
		return int64(fc.IntN(300)) - 6
	}
}

// name returns the existing topic's name or another valid or invalid name.
func (fc *fuzzClient) name() string {
	switch fc.IntN(8) {
	case 0, 1, 2, 3:
		return fc.topic
	case 4:
		return ""
	case 5:
		return strings.Repeat("ä/\x00", fc.IntN(200))
	case 6:
		return []string{
			"0", "1", "__consumer_offsets", "__cluster_metadata", "retention.ms", "cleanup.policy", "..",
			"user", "PLAIN",
		}[fc.IntN(9)]
	default:
		return "t" + string(rune('a'+fc.IntN(26)))
	}
}

// blob returns random bytes or, for a Records field, usually a record batch that may be corrupt.
func (fc *fuzzClient) blob(name string) []byte {
	if name != "Records" || fc.chance(10) {
		b := make([]byte, fc.IntN(100))
		for i := range b {
			b[i] = byte(fc.Uint32())
		}
		return b
	}
	raw := batch{
		values:     []string{"a", "b"},
		idempotent: fc.chance(50),
		producer:   int64(fc.IntN(5)),
		epoch:      int16(fc.IntN(2)),
		sequence:   int32(fc.IntN(6)),
	}.bytes()
	if fc.chance(60) {
		return raw
	}
	for range 1 + fc.IntN(3) {
		raw[fc.IntN(len(raw))] ^= byte(1 << fc.IntN(8))
	}
	if fc.chance(70) {
		setCRC(raw) // get the corruption past the CRC check
	}
	return raw
}

// corruptFrame truncates a frame or changes its length, API key, version or random bytes.
func (fc *fuzzClient) corruptFrame(frame []byte) []byte {
	switch fc.IntN(6) {
	case 0:
		return frame[:fc.IntN(len(frame))]
	case 1:
		binary.BigEndian.PutUint32(frame, uint32(int(binary.BigEndian.Uint32(frame))+fc.IntN(40)-20))
	case 2:
		binary.BigEndian.PutUint16(frame[4:], uint16(fc.IntN(120)))
	case 3:
		binary.BigEndian.PutUint16(frame[6:], uint16(fc.IntN(20)))
	default:
		for range 1 + fc.IntN(8) {
			frame[4+fc.IntN(len(frame)-4)] = byte(fc.Uint32())
		}
	}
	return frame
}
