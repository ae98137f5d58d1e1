package main

import (
	"encoding/binary"
	"fmt"
	"net"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// frameMax is the maximum request size in bytes.
const frameMax = 100 << 20

// sendBuffer is the socket send buffer size, equal to Kafka's default socket.send.buffer.bytes. If
// the kernel autotunes it to several megabytes, sendfile takes twice as long.
const sendBuffer = 100 << 10

// supportedVersions lists the API keys and versions advertised by ApiVersions.
var supportedVersions = []struct{ key, min, max int16 }{
	{key: 0, min: 3, max: 12}, // Produce
	{key: 1, min: 4, max: 12}, // Fetch
	{key: 2, min: 1, max: 7},  // ListOffsets
	{key: 3, min: 0, max: 9},  // Metadata
	{key: 18, min: 0, max: 4}, // ApiVersions
	{key: 19, min: 2, max: 6}, // CreateTopics
	{key: 20, min: 1, max: 5}, // DeleteTopics
	{key: 22, min: 0, max: 4}, // InitProducerId
}

type server struct {
	topics     *topics
	listener   net.Listener
	host       string
	port       int32
	producerID atomic.Int64
}

func newServer(dir string, l net.Listener) *server {
	host, port, _ := net.SplitHostPort(l.Addr().String()) // a TCP listener's address always parses
	n, _ := strconv.Atoi(port)
	return &server{topics: newTopics(dir), listener: l, host: host, port: int32(n)}
}

// accept serves connections until the listener is closed.
func (s *server) accept() error {
	for {
		c, err := s.listener.Accept()
		if err != nil {
			return err
		}
		go func() { // ends with the connection
			defer c.Close()
			conn := &conn{server: s, tcp: c.(*net.TCPConn), in: make([]byte, 256<<10)}
			_ = conn.tcp.SetWriteBuffer(sendBuffer) // best effort
			if err := conn.serve(); err != nil {
				fmt.Fprintf(os.Stderr, "connection from %s: %v\n", c.RemoteAddr(), err)
			}
		}()
	}
}

// conn is a client connection. One read may put several requests into the buffer in, and they are
// handled in order. Responses accumulate in out until no complete request remains.
type conn struct {
	server  *server
	tcp     *net.TCPConn
	in      []byte
	r, w    int // in[r:w] is unread
	out     []byte
	produce produceRequest // the parsed request; reused
}

func (c *conn) serve() error {
	for {
		frame, err := c.nextFrame()
		if err != nil || frame == nil {
			return err
		}
		if err := c.handle(frame); err != nil {
			return err
		}
	}
}

// nextFrame returns the next request without its length prefix, or nil if the connection is closed.
func (c *conn) nextFrame() ([]byte, error) {
	for {
		if have := c.w - c.r; have >= 4 {
			n := int(binary.BigEndian.Uint32(c.in[c.r:]))
			if n > frameMax || n < 8 { // the API key, version and correlation ID take 8 bytes
				return nil, fmt.Errorf("invalid frame size of %d bytes", n)
			}
			if have >= 4+n {
				frame := c.in[c.r+4 : c.r+4+n]
				c.r += 4 + n
				return frame, nil
			}
			c.reserve(4 + n)
		}
		if err := c.flush(); err != nil {
			return nil, err
		}
		if c.r == c.w {
			c.r, c.w = 0, 0
		} else {
			c.reserve(4)
		}
		n, err := c.tcp.Read(c.in[c.w:])
		if n == 0 && err != nil {
			return nil, nil // the client disconnected
		}
		c.w += n
	}
}

// reserve compacts or grows c.in so that it can hold n unread bytes.
func (c *conn) reserve(n int) {
	if c.r+n <= len(c.in) && c.w < len(c.in) {
		return
	}
	to := c.in
	if n > len(to) {
		to = make([]byte, n)
	}
	c.w = copy(to, c.in[c.r:c.w])
	c.r = 0
	c.in = to
}

func (c *conn) flush() error {
	if len(c.out) == 0 {
		return nil
	}
	_, err := c.tcp.Write(c.out)
	c.out = c.out[:0]
	return err
}

// handle processes one request and appends its response to c.out.
func (c *conn) handle(frame []byte) error {
	// The request header has the API key, the version, the correlation ID and the client ID.
	be := binary.BigEndian
	if len(frame) < 10 {
		return fmt.Errorf("request of %d bytes is too short", len(frame))
	}
	k := int16(be.Uint16(frame))
	version := int16(be.Uint16(frame[2:]))
	id := be.Uint32(frame[4:])
	var request kmsg.Request
	flexible := version >= 9      // correct for Produce; other requests override it below
	if k != int16(kmsg.Produce) { // Produce has a parser of its own
		request = kmsg.RequestForKey(k)
		if request == nil {
			return fmt.Errorf("unknown API key %d", k)
		}
		request.SetVersion(version)
		flexible = request.IsFlexible()
	}
	body := frame[10:]
	if n := int16(be.Uint16(frame[8:])); n > 0 { // skips the client ID
		body = body[min(int(n), len(body)):]
	}
	if flexible {
		if len(body) == 0 || body[0] != 0 {
			return fmt.Errorf("request header is truncated or has tagged fields")
		}
		body = body[1:]
	}
	c.out = append(c.out, 0, 0, 0, 0) // room for the length prefix
	at := len(c.out) - 4
	c.out = be.AppendUint32(c.out, id)
	if flexible && k != int16(kmsg.ApiVersions) { // its response header never has tagged fields
		c.out = append(c.out, 0)
	}
	if k == int16(kmsg.Produce) {
		err := c.handleProduce(version, body)
		c.setFrameSize(at, 0)
		return err
	}
	if err := request.ReadFrom(body); err != nil {
		return fmt.Errorf("decode request with API key %d: %w", k, err)
	}
	if f, ok := request.(*kmsg.FetchRequest); ok {
		return c.handleFetch(f, at)
	}
	resp, err := c.server.respond(request)
	if err != nil {
		return err
	}
	resp.SetVersion(version)
	c.out = resp.AppendTo(c.out)
	c.setFrameSize(at, 0)
	return nil
}

// setFrameSize fills in the length prefix of the response that starts at c.out[at]. more is the
// number of bytes still to be sent.
func (c *conn) setFrameSize(at int, more int64) {
	binary.BigEndian.PutUint32(c.out[at:], uint32(int64(len(c.out)-at-4)+more))
}

// handleProduce always responds, so acks=0 is not supported.
func (c *conn) handleProduce(version int16, body []byte) error {
	p := &c.produce
	if err := p.parse(version, body); err != nil {
		return err
	}
	for i := range p.batches {
		b := &p.batches[i]
		part, err := c.server.topics.partition(p.topic, b.partition)
		if err != nil {
			return err
		}
		if b.base, err = part.append(b.bytes); err != nil {
			return err
		}
	}
	c.out = p.appendResponse(c.out, version)
	return nil
}

// handleFetch sends each partition's records with sendfile. It waits for data only if the request
// has a single partition.
func (c *conn) handleFetch(f *kmsg.FetchRequest, at int) error {
	if len(f.Topics) != 1 {
		return fmt.Errorf("fetch has %d topics, only one is supported", len(f.Topics))
	}
	t := f.Topics[0]
	resp := kmsg.NewPtrFetchResponse()
	resp.Version = f.Version
	resp.Topics = []kmsg.FetchResponseTopic{{Topic: t.Topic}}
	deadline := time.Now().Add(time.Duration(f.MaxWaitMillis) * time.Millisecond)
	type region struct {
		p      *partition
		pos, n int64
	}
	var regions []region
	var more int64 // the bytes of the response that are not in c.out yet
	for _, p := range t.Partitions {
		part, err := c.server.topics.partition([]byte(t.Topic), p.Partition)
		if err != nil {
			return err
		}
		if p.FetchOffset < 0 {
			return fmt.Errorf("fetch has the negative offset %d", p.FetchOffset)
		}
		if len(t.Partitions) > 1 {
			deadline = time.Time{}
		}
		// The records are the n bytes at pos of the partition's file, and end is the log end
		// offset.
		pos, n, end := part.region(p.FetchOffset, int64(p.PartitionMaxBytes), deadline)
		a := kmsg.NewFetchResponseTopicPartition()
		a.Partition = p.Partition
		a.HighWatermark = end
		a.LastStableOffset = end
		a.LogStartOffset = 0
		resp.Topics[0].Partitions = append(resp.Topics[0].Partitions, a)
		regions = append(regions, region{part, pos, n})
		more += n
	}
	// The encoded response is split where each partition's records belong.
	parts := splitFetch(resp)
	for i, r := range regions {
		parts[i] = appendLength(parts[i], f.Version, r.n)
		more += int64(len(parts[i]))
	}
	more += int64(len(parts[len(regions)]))
	c.setFrameSize(at, more)
	for i, r := range regions {
		c.out = append(c.out, parts[i]...)
		if r.n == 0 {
			continue
		}
		if err := c.flush(); err != nil {
			return err
		}
		if err := sendFile(c.tcp, r.p.file, r.pos, r.n); err != nil {
			return fmt.Errorf("send %d bytes: %w", r.n, err)
		}
	}
	c.out = append(c.out, parts[len(regions)]...)
	return nil
}

// respond handles all requests other than Produce and Fetch.
func (s *server) respond(r kmsg.Request) (kmsg.Response, error) {
	switch r := r.(type) {
	case *kmsg.ApiVersionsRequest:
		a := kmsg.NewPtrApiVersionsResponse()
		for _, k := range supportedVersions {
			a.ApiKeys = append(a.ApiKeys, kmsg.ApiVersionsResponseApiKey{
				ApiKey:     k.key,
				MinVersion: k.min,
				MaxVersion: k.max,
			})
		}
		return a, nil
	case *kmsg.MetadataRequest:
		return s.metadata(r), nil
	case *kmsg.CreateTopicsRequest:
		a := kmsg.NewPtrCreateTopicsResponse()
		for _, t := range r.Topics {
			s.topics.create(t.Topic, t.NumPartitions)
			n := kmsg.NewCreateTopicsResponseTopic()
			n.Topic = t.Topic
			n.NumPartitions = t.NumPartitions
			n.ReplicationFactor = 1
			a.Topics = append(a.Topics, n)
		}
		return a, nil
	case *kmsg.DeleteTopicsRequest:
		a := kmsg.NewPtrDeleteTopicsResponse()
		for _, name := range r.TopicNames {
			s.topics.remove(name)
			n := kmsg.NewDeleteTopicsResponseTopic()
			n.Topic = &name
			a.Topics = append(a.Topics, n)
		}
		return a, nil
	case *kmsg.ListOffsetsRequest:
		return s.listOffsets(r)
	case *kmsg.InitProducerIDRequest:
		a := kmsg.NewPtrInitProducerIDResponse()
		a.ProducerID = s.producerID.Add(1)
		return a, nil
	}
	return nil, fmt.Errorf("unsupported API key %d", r.Key())
}

func (s *server) metadata(r *kmsg.MetadataRequest) kmsg.Response {
	a := kmsg.NewPtrMetadataResponse()
	b := kmsg.NewMetadataResponseBroker()
	b.NodeID = 1
	b.Host = s.host
	b.Port = s.port
	a.Brokers = append(a.Brokers, b)
	a.ControllerID = 1
	for _, t := range r.Topics {
		n := kmsg.NewMetadataResponseTopic()
		n.Topic = t.Topic
		if t.Topic != nil {
			for i := range s.topics.partitions(*t.Topic) {
				p := kmsg.NewMetadataResponseTopicPartition()
				p.Partition = i
				p.Leader = 1
				p.LeaderEpoch = 0
				p.Replicas = []int32{1}
				p.ISR = []int32{1}
				n.Partitions = append(n.Partitions, p)
			}
		}
		a.Topics = append(a.Topics, n)
	}
	return a
}

func (s *server) listOffsets(r *kmsg.ListOffsetsRequest) (kmsg.Response, error) {
	a := kmsg.NewPtrListOffsetsResponse()
	for _, t := range r.Topics {
		n := kmsg.NewListOffsetsResponseTopic()
		n.Topic = t.Topic
		for _, p := range t.Partitions {
			part, err := s.topics.partition([]byte(t.Topic), p.Partition)
			if err != nil {
				return nil, err
			}
			np := kmsg.NewListOffsetsResponseTopicPartition()
			np.Partition, np.Timestamp = p.Partition, -1
			np.Offset = 0
			if p.Timestamp == -1 { // the latest offset; any other timestamp gets offset 0
				np.Offset = part.end()
			}
			n.Partitions = append(n.Partitions, np)
		}
		a.Topics = append(a.Topics, n)
	}
	return a, nil
}
