package loadgen

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ProduceSpec describes a produce load. At least one of Requests and Duration must be set, and the
// run ends at the first limit reached.
type ProduceSpec struct {
	Topic string
	Batch Batch
	// Clients is the number of connections, and InFlight the number of outstanding requests on
	// each. Both default to 1. Every leader gets at least one connection.
	Clients, InFlight int
	// PartitionsPerRequest is the number of batches in a request, each for a different partition.
	// Zero means all partitions of the leader. A client cycles through the partitions.
	PartitionsPerRequest int
	Acks                 int16 // -1 or 1
	// Idempotent gives each client a producer ID and sequence numbers, as the Java client does by
	// default.
	Idempotent bool
	Requests   int64
	Duration   time.Duration
	Stop       <-chan struct{} // closing it ends the run early; may be nil
	// Rate, in records per second, selects an open loop, which sends requests on a schedule. Zero
	// selects a closed loop, which sends the next request as soon as fewer than InFlight are
	// outstanding.
	Rate  float64
	Meter *Meter // shows the progress during the run; may be nil
}

// produceVersionMax is the last Produce version that identifies topics by name.
const produceVersionMax = 12

// Produce runs the load and reports the acknowledged requests, even on error.
func (c Cluster) Produce(ctx context.Context, s ProduceSpec) (*Report, error) {
	if s.Requests == 0 && s.Duration == 0 {
		return &Report{}, fmt.Errorf("produce to %s: neither a number of requests nor a duration is given", s.Topic)
	}
	s.InFlight = max(s.InFlight, 1)
	leaders, err := c.Leaders(ctx, s.Topic)
	if err != nil {
		return &Report{}, err
	}
	// Each client connects to one leader and gets all partitions of that leader.
	all := spreadClients(s.Clients, leaders)
	var started atomic.Int64
	r, err := c.run(ctx, all, func(ctx context.Context, i int, conn *Conn) (*Report, error) {
		p, err := newProducer(conn, s, all[i].partitions, i)
		if err != nil {
			return &Report{}, err
		}
		p.pacer = pacer{start: time.Now()}
		if s.Rate > 0 {
			// The clients share the rate, and their schedules are staggered evenly over one
			// interval.
			p.pacer.interval = p.intervalFor(s.Rate / float64(len(all)))
			p.pacer.start = p.pacer.start.Add(p.pacer.interval * time.Duration(i) / time.Duration(len(all)))
		}
		p.started = &started
		if s.InFlight == 1 && s.Rate == 0 {
			return &p.report, p.runSynchronous()
		}
		return &p.report, p.runPipelined(ctx)
	})
	if err != nil {
		err = fmt.Errorf("produce to %s: %w", s.Topic, err)
	}
	return r, err
}

// frame is an encoded Produce request and the byte positions of its batches.
type frame struct {
	bytes      []byte
	batchAt    []int
	partitions []int32
}

// producer is one client of a produce run.
type producer struct {
	conn       *Conn
	spec       ProduceSpec
	perRequest int     // batches in a request
	frames     []frame // sent round-robin
	nextFrame  int
	resp       kmsg.ProduceResponse
	id         int64 // the producer ID
	epoch      int16
	sequences  map[int32]int32 // the next sequence number, by partition
	pacer      pacer           // yields the scheduled send times; without an interval it never waits
	started    *atomic.Int64   // requests started by all clients
	report     Report
}

func newProducer(conn *Conn, s ProduceSpec, partitions []int32, firstFrame int) (*producer, error) {
	p := &producer{
		conn:       conn,
		spec:       s,
		nextFrame:  firstFrame,
		id:         -1, // no producer ID
		sequences:  map[int32]int32{},
		perRequest: s.PartitionsPerRequest,
	}
	if p.perRequest <= 0 || p.perRequest > len(partitions) {
		p.perRequest = len(partitions)
	}
	version := conn.version((&kmsg.ProduceRequest{}).Key(), produceVersionMax)
	p.resp.Version = version
	for from := 0; from < len(partitions); from += p.perRequest {
		p.frames = append(p.frames, p.encode(version, partitions[from:min(from+p.perRequest, len(partitions))]))
	}
	if s.Idempotent {
		return p, p.initProducerID()
	}
	return p, nil
}

// intervalFor returns the time between requests at which p sends rate records per second. The last
// frame may have fewer batches than the others.
func (p *producer) intervalFor(rate float64) time.Duration {
	records := 0
	for _, f := range p.frames {
		records += len(f.partitions) * p.spec.Batch.Records
	}
	recordsPerRequest := float64(records) / float64(len(p.frames))
	return time.Duration(recordsPerRequest / rate * float64(time.Second))
}

// initProducerID obtains a producer ID. It retries for ten seconds, because a new broker rejects
// the request until it has received a block of IDs from the controller.
func (p *producer) initProducerID() error {
	for start := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		resp, err := p.conn.Do(kmsg.NewPtrInitProducerIDRequest())
		if err != nil {
			return err
		}
		r := resp.(*kmsg.InitProducerIDResponse)
		if err = kerr.ErrorForCode(r.ErrorCode); err == nil {
			p.id, p.epoch = r.ProducerID, r.ProducerEpoch
			return nil
		}
		if !kerr.IsRetriable(err) || time.Since(start) > 10*time.Second {
			return fmt.Errorf("InitProducerId: %w", err)
		}
	}
}

func (p *producer) encode(version int16, partitions []int32) frame {
	r := kmsg.NewPtrProduceRequest()
	r.Version = version
	r.Acks = p.spec.Acks
	r.TimeoutMillis = 30_000
	t := kmsg.NewProduceRequestTopic()
	t.Topic = p.spec.Topic
	for _, n := range partitions {
		rp := kmsg.NewProduceRequestTopicPartition()
		rp.Partition, rp.Records = n, p.spec.Batch.Bytes
		t.Partitions = append(t.Partitions, rp)
	}
	r.Topics = append(r.Topics, t)
	// send fills in the correlation ID.
	f := frame{bytes: p.conn.format.AppendRequest(nil, r, 0), partitions: partitions}
	// All batches have the same bytes, so a search finds their positions. send writes the sequence
	// numbers there.
	at := 0
	for range partitions {
		at += bytes.Index(f.bytes[at:], p.spec.Batch.Bytes)
		f.batchAt = append(f.batchAt, at)
		at += len(p.spec.Batch.Bytes)
	}
	return f
}

// claimRequest reserves the next request. It returns false if the run is over.
func (p *producer) claimRequest() bool {
	select {
	case <-p.spec.Stop:
		return false
	default:
	}
	if p.spec.Duration > 0 && time.Since(p.pacer.start) >= p.spec.Duration {
		return false
	}
	return p.spec.Requests == 0 || p.started.Add(1) <= p.spec.Requests
}

// correlationAt is the position of the correlation ID in a frame, after the length, API key and
// version.
const correlationAt = 8

// send writes the next frame. The frame may be modified again as soon as the write returns.
func (p *producer) send() error {
	f := p.frames[p.nextFrame%len(p.frames)]
	p.nextFrame++
	p.conn.correlationID++
	binary.BigEndian.PutUint32(f.bytes[correlationAt:], uint32(p.conn.correlationID))
	if p.spec.Idempotent {
		for i, at := range f.batchAt {
			n := f.partitions[i]
			stampProducer(f.bytes[at:at+len(p.spec.Batch.Bytes)], p.id, p.epoch, p.sequences[n])
			p.sequences[n] = (p.sequences[n] + int32(p.spec.Batch.Records)) & math.MaxInt32 // wraps to 0
		}
	}
	if _, err := p.conn.Write(f.bytes); err != nil {
		return fmt.Errorf("send Produce to %s: %w", p.conn.address, err)
	}
	return nil
}

// readAck reads the response to a request that was scheduled at due, and adds it to the report.
func (p *producer) readAck(id int32, due time.Time) error {
	if err := p.conn.receive(id, &p.resp); err != nil {
		return err
	}
	p.report.Latency.Add(time.Since(due))
	batches := 0
	for _, t := range p.resp.Topics {
		for _, a := range t.Partitions {
			if err := kerr.ErrorForCode(a.ErrorCode); err != nil {
				return fmt.Errorf("batch for partition %s-%d rejected: %w", t.Topic, a.Partition, err)
			}
			batches++
		}
	}
	p.report.Requests++
	p.report.Records += int64(batches * p.spec.Batch.Records)
	p.report.Bytes += int64(batches * p.spec.Batch.UncompressedBytes)
	p.spec.Meter.add(batches*p.spec.Batch.Records, batches*p.spec.Batch.UncompressedBytes)
	return nil
}

// runSynchronous waits for each response before sending the next request, on a single goroutine.
func (p *producer) runSynchronous() error {
	for p.claimRequest() {
		start := time.Now()
		if err := p.send(); err != nil {
			return err
		}
		if err := p.readAck(p.conn.correlationID, start); err != nil {
			return err
		}
	}
	return nil
}

// runPipelined keeps up to InFlight requests outstanding. A new goroutine sends while the caller
// reads. A slot in window is acquired before each send and released after its response.
func (p *producer) runPipelined(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	window := make(chan struct{}, p.spec.InFlight)
	due := make(chan time.Time, p.spec.InFlight)
	responseID := p.conn.correlationID + 1 // of the next response
	failed := make(chan error, 1)
	go func() { // the loop below waits for this goroutine to close due
		defer close(due)
		for p.claimRequest() {
			at := p.pacer.wait(ctx)
			select {
			case window <- struct{}{}:
			case <-ctx.Done():
				return
			}
			if p.spec.Rate == 0 {
				// Without a schedule, the latency counts from the send.
				at = time.Now()
			}
			due <- at
			if err := p.send(); err != nil {
				failed <- err
				return
			}
		}
	}()
	var err error
	for at := range due {
		if err == nil {
			if err = p.readAck(responseID, at); err != nil {
				cancel()
				_ = p.conn.SetDeadline(time.Unix(1, 0)) // the sender may be blocked in a write
			}
			responseID++
		}
		<-window
	}
	select {
	case sendErr := <-failed:
		if err == nil {
			err = sendErr
		}
	default:
	}
	return err
}
