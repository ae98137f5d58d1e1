package admin

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/kit/saturate"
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
	// IsFull, unless it is nil, ends a forward scan before the next record.
	IsFull func() bool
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
	windowMax = 1 << 15
	// firstFetchBytes is small, because a page needs only a few records from each partition. Further
	// fetches grow to fetchBytesMax.
	firstFetchBytes = 32 << 10
)

type match[T any] struct {
	value  T
	source *partitionScan[T]
	offset int64
	// order is the timestamp, but not less than that of the partition's previous match, and negated in a backward
	// scan. Any prefix of the result thus holds a prefix of each partition's matches.
	order int64
	rank  int64 // the records of its partition that precede it in the order of the scan
}

// ScanRecords returns the first matches of a scan. It holds at most Limit matches for each partition
// that it is reading, however many partitions there are.
//
// It always continues with the partitions that are furthest behind, so that the next scan has to read little again.
func ScanRecords[T any](ctx context.Context, cl *Client, s Scan[T]) ScanResult[T] {
	metadata, _ := cl.TopicDetails(ctx, s.Topic) // each fetch reports the error
	deadline := time.Now().Add(s.Budget)
	var all []*partitionScan[T]
	for partition, r := range s.Ranges {
		all = append(all, &partitionScan[T]{
			Scan:       &s,
			client:     cl,
			metadata:   metadata,
			partition:  partition,
			deadline:   deadline,
			rest:       r,
			fetchBytes: firstFetchBytes,
			window:     int64(s.Limit),
			reached:    math.MinInt64,
			lastOrder:  math.MinInt64,
		})
	}
	var best []match[T]
	for some := range slices.Chunk(all, scanConcurrency) {
		best = advance(ctx, some, best)
	}
	behind := findBehind(slices.Clone(all), best, s.Limit)
	for len(behind) > 0 && time.Now().Before(deadline) && !s.isFull() {
		best = advance(ctx, behind[:min(len(behind), scanConcurrency)], best)
		behind = findBehind(behind, best, s.Limit)
	}
	if len(behind) > 0 { // the next scan may find matches there that belong before those of the others
		isTooEarly := func(m match[T]) bool { return m.order > behind[0].frontier() }
		if i := slices.IndexFunc(best, isTooEarly); i >= 0 {
			best = keepFirst(best, i)
		}
	}
	return newScanResult(all, best)
}

func (s *Scan[T]) isFull() bool { return s.IsFull != nil && s.IsFull() }

// advance reads a step of each partition, and returns the first of the old and the new matches.
func advance[T any](ctx context.Context, some []*partitionScan[T], best []match[T]) []match[T] {
	var wg sync.WaitGroup
	for _, p := range some {
		wg.Go(func() { p.step(ctx) })
	}
	wg.Wait()
	for _, p := range some {
		best = append(best, p.matches...)
		p.matches = nil
	}
	slices.SortStableFunc(best, func(a, b match[T]) int { return cmp.Compare(a.order, b.order) })
	return keepFirst(best, min(len(best), some[0].Limit))
}

// keepFirst returns the matches after the first n to their partitions, which are then not read further.
func keepFirst[T any](matches []match[T], n int) []match[T] {
	for _, m := range matches[n:] {
		p := m.source
		p.rest = OffsetRange{min(p.rest.Start, m.offset), max(p.rest.End, m.offset+1)}
		p.scanned = min(p.scanned, m.rank)
		p.hasSurplus = true
	}
	return slices.Delete(matches, n, len(matches))
}

// findBehind returns those of the partitions that can still change the first matches, the furthest behind first.
func findBehind[T any](partitions []*partitionScan[T], best []match[T], limit int) []*partitionScan[T] {
	behind := slices.DeleteFunc(partitions, func(p *partitionScan[T]) bool {
		isPast := len(best) == limit && p.frontier() >= best[limit-1].order
		return isPast || p.hasSurplus || p.err != nil || p.rest.Start >= p.rest.End
	})
	slices.SortFunc(behind, func(a, b *partitionScan[T]) int { return cmp.Compare(a.frontier(), b.frontier()) })
	return behind
}

func newScanResult[T any](all []*partitionScan[T], best []match[T]) ScanResult[T] {
	result := ScanResult[T]{Matches: []T{}, Remaining: map[int32]OffsetRange{}, Errors: map[int32]error{}}
	for _, m := range best {
		result.Matches = append(result.Matches, m.value)
	}
	for _, p := range all {
		result.Scanned += p.scanned
		if p.rest.Start < p.rest.End {
			result.Remaining[p.partition] = p.rest
		}
		if p.err != nil {
			result.Errors[p.partition] = p.err
		}
	}
	return result
}

// partitionScan is the part of a Scan that reads one partition.
type partitionScan[T any] struct {
	*Scan[T]
	client    *Client
	metadata  kadm.TopicDetails // nil once it may be stale
	partition int32
	deadline  time.Time // for the retries of a fetch

	rest       OffsetRange // not read yet
	fetchBytes int32       // the size limit of a fetch, which doubles up to fetchBytesMax
	window     int64       // the offsets that the next step of a backward scan reads
	matches    []match[T]  // of the last step
	scanned    int64       // records that have been tested for a match
	// reached and lastOrder are the match.order of the last record and of the last match.
	reached, lastOrder int64
	hasSurplus         bool // the rest has a match that is beyond the limit
	err                error
}

// frontier returns the match.order before which the rest has no match, as far as its timestamps are in order.
func (p *partitionScan[T]) frontier() int64 { return max(p.reached, p.lastOrder) }

func (p *partitionScan[T]) orderOf(r Record) int64 {
	if p.Backward {
		return -int64(r.Timestamp)
	}
	return int64(r.Timestamp)
}

// step reads one response or, backwards, one window. It finds at most Limit matches.
func (p *partitionScan[T]) step(ctx context.Context) {
	defer func() { // the records are untrusted, and the caller may be a broker
		if r := recover(); r != nil {
			p.err = fmt.Errorf("cannot decode a record: %v", r)
		}
	}()
	switch {
	case p.rest.Start >= p.rest.End:
	case p.Backward:
		p.err = p.readWindow(ctx)
	default:
		p.err = p.readForward(ctx)
	}
	for i := range p.matches {
		p.lastOrder = max(p.lastOrder, p.matches[i].order)
		p.matches[i].order = p.lastOrder
	}
}

// readForward reads one Fetch response from the start of the rest.
func (p *partitionScan[T]) readForward(ctx context.Context) error {
	return p.fetch(ctx, &p.rest, func(r Record) bool {
		if len(p.matches) == p.Limit || p.isFull() {
			return false
		}
		p.matches = p.appendIfMatch(p.matches, r)
		p.reached = p.orderOf(r)
		return true
	})
}

// readWindow reads the last offsets of the rest, because a log can only be read forward.
func (p *partitionScan[T]) readWindow(ctx context.Context) error {
	window := OffsetRange{max(p.rest.Start, p.rest.End-p.window), p.rest.End}
	restEnd := window.Start // where the rest ends after this window
	before := p.scanned
	firstKept := before // the rank, counted forward, from which the records of the window stay read
	var found []match[T]
	for window.Start < window.End {
		err := p.fetch(ctx, &window, func(r Record) bool {
			if p.scanned == before {
				p.reached = p.orderOf(r)
			}
			found = p.appendIfMatch(found, r)
			if len(found) > p.Limit {
				restEnd = found[0].offset + 1 // the next scan reads the dropped match again
				firstKept = found[0].rank + 1
				found = found[1:]
				p.hasSurplus = true
			}
			return true
		})
		if err != nil {
			p.scanned = before
			return err
		}
	}
	// An empty window, as in a range that compaction has emptied, costs little.
	if p.window < windowMax || p.scanned == before {
		p.window = saturate.Mul(p.window, int64(2))
	}
	slices.Reverse(found)
	for i := range found {
		found[i].rank = before + p.scanned - 1 - found[i].rank
	}
	p.scanned -= firstKept - before
	p.matches = found
	p.rest.End = restEnd
	return nil
}

func (p *partitionScan[T]) appendIfMatch(matches []match[T], r Record) []match[T] {
	p.scanned++
	if value, ok := p.Match(r); ok {
		return append(matches, match[T]{value, p, int64(r.Offset), p.orderOf(r), p.scanned - 1})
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
		if err != nil || next > q.offset || p.isFull() {
			return nil // ends the retries; err is returned below
		}
		p.metadata, q.metadata = nil, nil // the leader may have changed, so the next fetch looks it up
		return fmt.Errorf("the leader returned no data at offset %d; it may be changing, or a quota may be exceeded",
			q.offset)
	})
	return cmp.Or(err, noData)
}
