package loadgen

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ConsumeSpec describes a consume load. In each pass, a client reads its partitions from the start
// up to the end offsets at the beginning of that pass.
type ConsumeSpec struct {
	Topic string
	// Clients is the number of connections (at least one per leader). Each leader's partitions are
	// divided among its clients.
	Clients int
	// Passes is how often the log is read (default 1).
	Passes int
	// Duration, if set, limits the run. If Passes is 0, the log is then read again and again
	// without a pause, even if it is empty.
	Duration time.Duration
	// Records, if set, ends the run once all clients together have read at least this many.
	Records int64
	// Rate limits each client to this many bytes per second. Zero is unlimited.
	Rate float64
	// PartitionBytes is max.partition.fetch.bytes. The default is 1 MiB, as in the Java client.
	PartitionBytes int32
	Meter          *Meter // shows the progress during the run; may be nil
}

// fetchVersionMax is the last Fetch version that identifies topics by name. The other values are
// the Java client's defaults.
const (
	fetchVersionMax  = 12
	fetchWaitMs      = 500
	fetchResponseMax = 50 << 20
)

// Consume runs the load. On error, the report covers the data read so far.
func (c Cluster) Consume(ctx context.Context, s ConsumeSpec) (*Report, error) {
	if s.Passes == 0 && s.Duration == 0 {
		s.Passes = 1
	}
	leaders, err := c.Leaders(ctx, s.Topic)
	if err != nil {
		return &Report{}, err
	}
	if s.Meter == nil {
		s.Meter = new(Meter)
	}
	before := s.Meter.Records()
	all := assignPartitions(spreadClients(s.Clients, leaders))
	r, err := c.run(ctx, all, func(_ context.Context, i int, conn *Conn) (*Report, error) {
		report := &Report{}
		start := time.Now()
		expired := func() bool {
			timeIsUp := s.Duration > 0 && time.Since(start) >= s.Duration
			hasEnoughRecords := s.Records > 0 && s.Meter.Records()-before >= s.Records
			return timeIsUp || hasEnoughRecords
		}
		for pass := 0; (s.Passes == 0 || pass < s.Passes) && !expired(); pass++ {
			if err := consumePass(conn, s, all[i].partitions, report, expired); err != nil {
				return report, err
			}
		}
		return report, nil
	})
	if err != nil {
		err = fmt.Errorf("consume from %s: %w", s.Topic, err)
	}
	return r, err
}

// assignPartitions assigns each partition to exactly one client of its leader, and drops clients
// without partitions.
func assignPartitions(all []client) []client {
	clientCount := map[string]int{} // by the address of the leader
	for _, c := range all {
		clientCount[c.address]++
	}
	turn := map[string]int{} // how many clients of each leader have their partitions
	var assigned []client
	for _, c := range all {
		var partitions []int32
		for i, p := range c.partitions {
			if i%clientCount[c.address] == turn[c.address] {
				partitions = append(partitions, p)
			}
		}
		turn[c.address]++
		if len(partitions) > 0 {
			assigned = append(assigned, client{address: c.address, partitions: partitions})
		}
	}
	return assigned
}

func consumePass(conn *Conn, s ConsumeSpec, partitions []int32, report *Report, expired func() bool) error {
	from, err := conn.listOffsets(s.Topic, partitions, earliest)
	if err != nil {
		return err
	}
	end, err := conn.listOffsets(s.Topic, partitions, latest)
	if err != nil {
		return err
	}
	if s.PartitionBytes == 0 {
		s.PartitionBytes = 1 << 20
	}
	f := newFetcher(conn, s.Topic, from, end, s.PartitionBytes)
	start := time.Now()
	bytesBeforePass := report.Bytes
	for len(f.at) > 0 && !expired() {
		fetchStart := time.Now()
		records, size := 0, 0
		err := f.fetch(func(batch []byte) error {
			records += recordCount(batch)
			size += len(batch)
			return nil
		})
		if err != nil {
			return err
		}
		report.Latency.Add(time.Since(fetchStart))
		report.Requests++
		report.Records += int64(records)
		report.Bytes += int64(size)
		s.Meter.add(records, size)
		if s.Rate > 0 {
			secondsAtRate := float64(report.Bytes-bytesBeforePass) / s.Rate
			time.Sleep(time.Until(start.Add(time.Duration(secondsAtRate * float64(time.Second)))))
		}
	}
	return nil
}

// fetcher reads partitions of one leader without a fetch session.
type fetcher struct {
	conn    *Conn
	request *kmsg.FetchRequest
	resp    kmsg.FetchResponse
	at, end map[int32]int64 // next offset and optional end offset, by partition
}

// newFetcher returns a fetcher that starts at the offsets in from and stops fetching a partition
// when it reaches its offset in end. If end is nil, it never stops.
func newFetcher(conn *Conn, topic string, from, end map[int32]int64, partitionBytes int32) *fetcher {
	r := kmsg.NewPtrFetchRequest()
	r.Version = conn.version(r.Key(), fetchVersionMax)
	r.MaxWaitMillis = fetchWaitMs
	r.MinBytes = 1
	r.MaxBytes = fetchResponseMax
	r.SessionEpoch = -1 // no fetch session
	t := kmsg.NewFetchRequestTopic()
	t.Topic = topic
	for n := range from {
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition, p.PartitionMaxBytes = n, partitionBytes
		t.Partitions = append(t.Partitions, p)
	}
	r.Topics = append(r.Topics, t)
	f := &fetcher{conn: conn, request: r, at: from, end: end}
	f.resp.Version = r.Version
	f.updateRequest()
	return f
}

// updateRequest removes finished partitions from the request and updates the fetch offsets of the
// others.
func (f *fetcher) updateRequest() {
	t := &f.request.Topics[0]
	kept := t.Partitions[:0]
	for _, p := range t.Partitions {
		if end, ok := f.end[p.Partition]; ok && f.at[p.Partition] >= end {
			delete(f.at, p.Partition)
			continue
		}
		p.FetchOffset = f.at[p.Partition]
		kept = append(kept, p)
	}
	t.Partitions = kept
}

// fetch sends one request and calls each for every complete batch in the response. The batch is
// valid only during the call.
func (f *fetcher) fetch(each func(batch []byte) error) error {
	f.conn.correlationID++
	f.conn.out = f.conn.format.AppendRequest(f.conn.out[:0], f.request, f.conn.correlationID)
	if _, err := f.conn.Write(f.conn.out); err != nil {
		return fmt.Errorf("send Fetch to %s: %w", f.conn.address, err)
	}
	if err := f.conn.receive(f.conn.correlationID, &f.resp); err != nil {
		return err
	}
	if err := kerr.ErrorForCode(f.resp.ErrorCode); err != nil {
		return fmt.Errorf("fetch failed: %w", err)
	}
	for _, t := range f.resp.Topics {
		for _, p := range t.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return fmt.Errorf("fetch from partition %s-%d at offset %d failed: %w",
					t.Topic, p.Partition, f.at[p.Partition], err)
			}
			var batchErr error
			// eachBatch returns the offset after the last complete batch.
			f.at[p.Partition] = eachBatch(p.RecordBatches, f.at[p.Partition], func(batch []byte) {
				if batchErr == nil {
					batchErr = each(batch)
				}
			})
			if batchErr != nil {
				return fmt.Errorf("batch in partition %s-%d: %w", t.Topic, p.Partition, batchErr)
			}
		}
	}
	f.updateRequest()
	return nil
}
