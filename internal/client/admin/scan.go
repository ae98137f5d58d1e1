package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau"
)

// OffsetRange is the offsets from Start up to, but not including, End.
type OffsetRange struct{ Start, End int64 }

// Scan describes a search for records in one topic.
type Scan[T any] struct {
	Topic     string
	Ranges    map[int32]OffsetRange // by partition
	Backward  bool                  // from the end of each range to its start
	Isolation int8
	Limit     int // of matches; must be positive
	// Budget is the time after which the scan returns what it has found. It reads from every partition
	// at least once.
	Budget time.Duration
	// Match converts a record, and reports whether it belongs to the result. It is called concurrently,
	// and must not retain the record.
	Match func(Record) (T, bool)
}

// ScanResult is the outcome of a Scan.
type ScanResult[T any] struct {
	// Matches has the records of each partition in the order of the scan. Partitions are merged by
	// timestamp.
	Matches []T
	// Remaining holds the ranges with which another scan continues, without gaps or repetitions.
	Remaining map[int32]OffsetRange
	Scanned   int64           // records passed to Match that are not in Remaining
	Errors    map[int32]error // by partition
}

const (
	scanConcurrency = 4
	// windowMax is the size in offsets from which the window of a backward scan grows only while it
	// is empty. The scan checks its limit and budget after each window.
	windowMax = 1 << 14
	// firstFetchBytes is small, because a page needs only a few records from each partition. Further
	// fetches grow to fetchBytesMax.
	firstFetchBytes = 32 << 10
)

type match[T any] struct {
	value     T
	partition int32
	offset    int64
	timestamp moldau.Timestamp
	rank      int64 // the records of its partition that precede it in the order of the scan
}

// ScanRecords returns the first matches of a scan. It holds at most Limit matches for each partition
// that it is reading, however many partitions there are.
func ScanRecords[T any](ctx context.Context, cl *Client, s Scan[T]) ScanResult[T] {
	result := ScanResult[T]{Matches: []T{}, Remaining: map[int32]OffsetRange{}, Errors: map[int32]error{}}
	var best []match[T]
	finished := startScans(ctx, cl, &s)
	scanned := map[int32]int64{}
	// keep returns the later matches to the remaining ranges.
	keep := func(n int) {
		for _, dropped := range best[n:] {
			r := result.Remaining[dropped.partition]
			r.Start = min(r.Start, dropped.offset)
			r.End = max(r.End, dropped.offset+1)
			result.Remaining[dropped.partition] = r
			scanned[dropped.partition] = min(scanned[dropped.partition], dropped.rank)
		}
		best = best[:n]
	}
	var slowest *partitionScan[T] // of those that have run out of time
	for p := range finished {
		scanned[p.partition] = p.scanned
		result.Remaining[p.partition] = p.rest
		if p.err != nil {
			result.Errors[p.partition] = p.err
		}
		best = mergeMatches(best, p.matches, s.Backward)
		keep(min(s.Limit, len(best)))
		if p.isOutOfTime() && (slowest == nil || p.mayPrecede(slowest.reached)) {
			slowest = p
		}
	}
	// The next scan may find matches in the slowest partition that belong before those of the others.
	isTooEarly := func(m match[T]) bool {
		return slowest != nil && m.partition != slowest.partition && slowest.mayPrecede(m.timestamp)
	}
	if i := slices.IndexFunc(best, isTooEarly); i >= 0 {
		keep(i)
	}
	for _, m := range best {
		result.Matches = append(result.Matches, m.value)
	}
	for _, n := range scanned {
		result.Scanned += n
	}
	for partition, r := range result.Remaining {
		if r.Start >= r.End {
			delete(result.Remaining, partition)
		}
	}
	return result
}

// startScans reads the partitions a few at a time, and sends each when it is done.
func startScans[T any](ctx context.Context, cl *Client, s *Scan[T]) <-chan *partitionScan[T] {
	metadata, _ := cl.TopicDetails(ctx, s.Topic) // each fetch reports the error
	finished := make(chan *partitionScan[T])
	go func() {
		defer close(finished)
		var wg sync.WaitGroup
		slots := make(chan struct{}, scanConcurrency)
		start, started := time.Now(), 0
		for partition, r := range s.Ranges {
			slots <- struct{}{}
			// The partitions share the budget, so that they get about equally far.
			rounds := (len(s.Ranges) + scanConcurrency - 1) / scanConcurrency
			share := s.Budget * time.Duration(started/scanConcurrency+1) / time.Duration(rounds)
			started++
			wg.Go(func() {
				p := &partitionScan[T]{
					Scan:       s,
					client:     cl,
					metadata:   metadata,
					partition:  partition,
					rest:       r,
					turnEnd:    start.Add(share),
					deadline:   start.Add(s.Budget),
					fetchBytes: firstFetchBytes,
				}
				p.run(ctx)
				finished <- p
				<-slots
			})
		}
		wg.Wait()
	}()
	return finished
}

// mergeMatches merges by timestamp. It keeps the order within a and b even if their timestamps are
// out of order, so any prefix of the result holds a prefix of each partition's matches.
func mergeMatches[T any](a, b []match[T], backward bool) []match[T] {
	merged := make([]match[T], 0, len(a)+len(b))
	for len(a) > 0 && len(b) > 0 {
		// A forward scan takes the older match first, and a backward scan the newer one.
		if (a[0].timestamp < b[0].timestamp) != backward {
			merged = append(merged, a[0])
			a = a[1:]
		} else {
			merged = append(merged, b[0])
			b = b[1:]
		}
	}
	return append(append(merged, a...), b...)
}

// partitionScan is the part of a Scan that reads one partition.
type partitionScan[T any] struct {
	*Scan[T]
	client    *Client
	metadata  kadm.TopicDetails // nil once it may be stale
	partition int32
	turnEnd   time.Time // after it, no further forward fetch or backward window starts
	deadline  time.Time // for the retries of a fetch

	rest       OffsetRange // not read yet
	fetchBytes int32       // the size limit of a fetch, which doubles up to fetchBytesMax
	matches    []match[T]
	scanned    int64            // records that have been tested for a match
	reached    moldau.Timestamp // of the record that is last in the order of the scan
	err        error
}

func (p *partitionScan[T]) isOutOfTime() bool {
	return p.err == nil && p.rest.Start < p.rest.End && len(p.matches) < p.Limit && p.scanned > 0
}

// mayPrecede reports whether the rest can have a record that the scan would list before a timestamp.
func (p *partitionScan[T]) mayPrecede(t moldau.Timestamp) bool {
	return p.reached != t && (p.reached < t) != p.Backward
}

func (p *partitionScan[T]) run(ctx context.Context) {
	defer func() { // the records are untrusted, and the caller may be a broker
		if r := recover(); r != nil {
			p.err = fmt.Errorf("cannot decode a record: %v", r)
		}
	}()
	// A log can only be read forward, so a backward scan reads windows of offsets from the end of
	// the range.
	window := int64(p.Limit)
	for p.rest.Start < p.rest.End && len(p.matches) < p.Limit && p.err == nil {
		if !p.Backward {
			p.err = p.readForward(ctx)
		} else {
			before := p.scanned
			p.err = p.readWindow(ctx, window)
			wasEmpty := p.scanned == before // as in a range that compaction has emptied
			// An empty window costs little, so the next one may exceed the limit.
			if window < windowMax || wasEmpty {
				window *= 2
			}
		}
		if time.Now().After(p.turnEnd) {
			return
		}
	}
}

// readForward reads one Fetch response from the start of the rest.
func (p *partitionScan[T]) readForward(ctx context.Context) error {
	return p.fetch(ctx, &p.rest, func(r Record) bool {
		if len(p.matches) == p.Limit {
			return false
		}
		p.matches = p.appendIfMatch(p.matches, r)
		p.reached = r.Timestamp
		return true
	})
}

// readWindow reads the last size offsets of the rest.
func (p *partitionScan[T]) readWindow(ctx context.Context, size int64) error {
	window := OffsetRange{max(p.rest.Start, p.rest.End-size), p.rest.End}
	restEnd := window.Start // where the rest ends after this window
	wanted := p.Limit - len(p.matches)
	before := p.scanned
	firstKept := before // the rank, counted forward, from which the records of the window stay read
	var found []match[T]
	for window.Start < window.End {
		err := p.fetch(ctx, &window, func(r Record) bool {
			if p.scanned == before {
				p.reached = r.Timestamp
			}
			found = p.appendIfMatch(found, r)
			if len(found) > wanted {
				restEnd = found[0].offset + 1 // the next scan reads the dropped match again
				firstKept = found[0].rank + 1
				found = found[1:]
			}
			return true
		})
		if err != nil {
			p.scanned = before
			return err
		}
	}
	slices.Reverse(found)
	for i := range found {
		found[i].rank = before + p.scanned - 1 - found[i].rank
	}
	p.scanned -= firstKept - before
	p.matches = append(p.matches, found...)
	p.rest.End = restEnd
	return nil
}

func (p *partitionScan[T]) appendIfMatch(matches []match[T], r Record) []match[T] {
	p.scanned++
	if value, ok := p.Match(r); ok {
		return append(matches, match[T]{value, p.partition, int64(r.Offset), r.Timestamp, p.scanned - 1})
	}
	return matches
}

// fetch visits the records of one Fetch response that are within r, until visit returns false. It
// advances r.Start past the visited ones. A response without data is retried until the deadline.
func (p *partitionScan[T]) fetch(ctx context.Context, r *OffsetRange, visit func(Record) bool) (err error) {
	q := fetchQuery{
		topic:     p.Topic,
		partition: p.partition,
		offset:    r.Start,
		isolation: p.Isolation,
		bytesMax:  p.fetchBytes,
		metadata:  p.metadata,
	}
	p.fetchBytes = min(2*p.fetchBytes, fetchBytesMax)
	noData := RetryFor(ctx, time.Until(p.deadline), func() error {
		var next int64
		next, err = p.client.visitRecords(ctx, q, func(record Record) bool {
			return int64(record.Offset) < r.End && visit(record)
		})
		r.Start = min(next, r.End) // next is also valid after an error
		if err != nil || next > q.offset {
			return nil // ends the retries; err is returned below
		}
		p.metadata, q.metadata = nil, nil // the leader may have changed, so the next fetch looks it up
		return fmt.Errorf("the leader returned no data at offset %d; it may be changing, or a quota may be exceeded",
			q.offset)
	})
	return cmp.Or(err, noData)
}
