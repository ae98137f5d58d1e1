package mirrorfetcher

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirror"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/store/commitlog"
)

const (
	// fetchBytes limits a response, and so the memory for each broker of the source. Over a distance,
	// a link raises that limit within the node's budget.
	fetchBytes = 2 << 20
	// partitionBytes is as large as a response can grow. A session keeps it, so it must not vary.
	partitionBytes = 16 << 20
	// fetchWait is how long the source waits for records. A partition that becomes ready meanwhile
	// must wait as long for the next request.
	fetchWait = 250 * time.Millisecond
	// The delay before a partition is fetched again after a failure.
	backoffMin = 20 * time.Millisecond
	backoffMax = time.Second
)

var (
	errNoLeader   = errors.New("the partition has no leader in the source")
	errNoResponse = errors.New("the source has left the partition out of its response")
	errThrottled  = errors.New("the mirror is over its fetch quota in the source")
)

// fetcher copies the partitions that one broker of the source cluster leads. Each partition has a
// copier, which holds its state. A fetcher claims (locks) the copiers for one round. A copier's
// route is the partition's topic ID, leader and leader epoch in the source, and its fetchRoute is
// the one that the current round uses. Its decider chooses what to fetch and append.
type fetcher struct {
	*source
	conn    *connection
	link    *link
	broker  int32
	session session
	wake    env.Signal // the routes have changed
	current atomic.Pointer[round]
	// nextGapCheck is when the source may be asked again whether compaction has removed the last
	// batches of its logs.
	nextGapCheck time.Time
}

// round is one fetch, with the requests that precede and follow it.
type round struct {
	copiers []*copier // claimed
	cancel  context.CancelFunc
}

func (f *fetcher) run(ctx context.Context) {
	timer := f.Env.Clock.NewTimer(backoffMax)
	defer timer.Stop()
	defer f.link.release()
	for ctx.Err() == nil {
		copiers, wait := f.claim()
		if len(copiers) > 0 {
			f.runRound(ctx, copiers)
			continue
		}
		f.link.release()
		timer.Reset(wait)
		select {
		case <-f.wake:
		case <-timer.C():
		case <-ctx.Done():
		}
	}
}

// interruptIfStale ends a round that holds a partition which has moved to another broker. The former
// leader may never respond.
func (f *fetcher) interruptIfStale() {
	hasMoved := func(c *copier) bool { return c.route().leader != f.broker }
	if r := f.current.Load(); r != nil && slices.ContainsFunc(r.copiers, hasMoved) {
		r.cancel()
	}
}

// awaitResponse waits for the end of a round whose response has begun to arrive. On a thin link, that takes
// longer than a client lasts while another broker of the source is down.
func (f *fetcher) awaitResponse(ctx context.Context) {
	r := f.current.Load()
	for r != nil && r == f.current.Load() && f.link.arrivals.HasAny() {
		if env.Sleep(ctx, f.Env.Clock, fetchWait) != nil {
			return
		}
	}
}

// claim locks and returns the copiers to fetch for. If there are none, it returns how long to wait.
// Those that have had records most recently come last, because a source without a fetch session
// fills a response in the order of the request.
func (f *fetcher) claim() (claimed []*copier, wait time.Duration) {
	wait = backoffMax
	now := f.Env.Clock.Now()
	clusterNow := f.Env.ClusterClock().Now() // the time on which the nodes agree
	for _, c := range *f.copiers.Load() {
		r := c.route()
		if r.leader != f.broker || !c.isActive() {
			continue
		}
		if !c.claim.TryLock() { // the fetcher of its former leader is about to release it
			wait = backoffMin
			continue
		}
		if !now.Before(c.retryAt) {
			// The mask is XORed with the copied producer IDs, to keep them apart from local ones.
			err := c.prepare(r, f.mirror.ProducerMask, clusterNow)
			if err == nil {
				claimed = append(claimed, c)
				continue
			}
			f.backOff(c, err)
		}
		wait = min(wait, c.retryAt.Sub(now))
		c.claim.Unlock()
	}
	slices.SortFunc(claimed, func(a, b *copier) int {
		return cmp.Or(a.servedAt.Compare(b.servedAt), cmp.Compare(a.part.Name.Topic, b.part.Name.Topic))
	})
	return claimed, wait
}

func (f *fetcher) backOff(c *copier, err error) {
	c.setProblem(err)
	c.failures++
	c.retryAt = f.Env.Clock.Now().Add(min(max(replica.Backoff(c.failures), backoffMin), backoffMax))
}

// fail handles an error after which the source may have another leader or another log. The next
// fetch compares the last copied batch again, and the source's metadata is read again.
func (f *fetcher) fail(c *copier, err error) {
	f.counters.errors.Add(1)
	f.backOff(c, err)
	c.decider.Distrust()
	f.refresh.Notify()
}

func (f *fetcher) runRound(ctx context.Context, copiers []*copier) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	f.current.Store(&round{copiers: copiers, cancel: cancel})
	defer f.current.Store(nil)
	outOfRange := f.fetch(ctx, f.checkEpochs(ctx, copiers))
	f.findLogStarts(ctx, outOfRange)
	for _, c := range copiers {
		c.claim.Unlock()
	}
}

// pending holds the copiers of a request that have not been found in the response yet.
type pending map[moldau.TopicPartition]*copier

// take removes and returns the copier of a partition. It returns nil if there is none.
func (p pending) take(topic string, index int32) *copier {
	name := moldau.TopicPartition{Topic: topic, Partition: index}
	c := p[name]
	delete(p, name)
	return c
}

// request sends req for the copiers, and passes the response to handle. It fails the copiers that handle
// does not take.
func (f *fetcher) request(
	ctx context.Context, req kmsg.Request, copiers []*copier, handle func(kmsg.Response, pending),
) {
	if len(copiers) == 0 {
		return
	}
	waiting := make(pending, len(copiers))
	for _, c := range copiers {
		waiting[c.part.Name] = c
	}
	resp, err := f.send(ctx, req)
	if err == nil {
		handle(resp, waiting)
		err = errNoResponse
	}
	for _, c := range waiting {
		f.fail(c, err)
	}
}

// send sends any request other than a Fetch.
func (f *fetcher) send(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	ctx, cancel := env.WithTimeout(ctx, f.Env.Clock, stepTimeout)
	defer cancel()
	resp, err := f.conn.client.Broker(int(f.broker)).Request(ctx, req)
	if err != nil {
		return nil, f.noResponse(err)
	}
	return resp, nil
}

func (f *fetcher) sendFetch(ctx context.Context, req kmsg.Request) (*kmsg.FetchResponse, error) {
	resp, err := f.link.fetch(ctx, f.conn.client.Broker(int(f.broker)), req)
	if err != nil {
		return nil, f.noResponse(err)
	}
	return resp, nil
}

// noResponse notes that a request has failed, and returns the error to report.
func (f *fetcher) noResponse(cause error) error {
	f.conn.hasFailed.Store(true)
	if errors.Is(cause, context.Canceled) { // the client is being replaced, which is no cause to report
		return fmt.Errorf("no response from broker %d of the source", f.broker)
	}
	return fmt.Errorf("no response from broker %d of the source: %w", f.broker, cause)
}

// byTopic groups copiers by topic, in the order in which the topics first occur.
func byTopic(copiers []*copier) (groups [][]*copier) {
	indexes := map[string]int{}
	for _, c := range copiers {
		i, ok := indexes[c.part.Name.Topic]
		if !ok {
			i = len(groups)
			indexes[c.part.Name.Topic] = i
			groups = append(groups, nil)
		}
		groups[i] = append(groups[i], c)
	}
	return groups
}

// checkEpochs asks each new leader of the source where the previous leader epoch ends. It returns the
// copiers that may fetch.
func (f *fetcher) checkEpochs(ctx context.Context, copiers []*copier) (checked []*copier) {
	var unchecked []*copier
	for _, c := range copiers {
		if c.checkedEpoch == ident.NoEpoch || c.checkedEpoch >= c.fetchRoute.epoch {
			checked = append(checked, c)
		} else {
			unchecked = append(unchecked, c)
		}
	}
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.ReplicaID = -1 // a consumer
	for _, group := range byTopic(unchecked) {
		t := kmsg.OffsetForLeaderEpochRequestTopic{Topic: group[0].part.Name.Topic}
		for _, c := range group {
			t.Partitions = append(t.Partitions, kmsg.OffsetForLeaderEpochRequestTopicPartition{
				Partition:          c.part.Name.Partition,
				CurrentLeaderEpoch: int32(c.fetchRoute.epoch),
				LeaderEpoch:        int32(c.checkedEpoch),
			})
		}
		req.Topics = append(req.Topics, t)
	}
	f.request(ctx, req, unchecked, func(resp kmsg.Response, waiting pending) {
		for _, t := range resp.(*kmsg.OffsetForLeaderEpochResponse).Topics {
			for _, p := range t.Partitions {
				c := waiting.take(t.Topic, p.Partition)
				if c == nil {
					continue
				}
				err := cmp.Or(sourceError(p.ErrorCode), mirror.CheckEpochEnd(c.log, moldau.Offset(p.EndOffset)))
				if err != nil {
					f.fail(c, err)
					continue
				}
				c.checkedEpoch = c.fetchRoute.epoch
				checked = append(checked, c)
			}
		}
	})
	return checked
}

func positionsOf(copiers []*copier) []position {
	positions := make([]position, len(copiers))
	for i, c := range copiers {
		positions[i] = position{name: c.part.Name, route: c.fetchRoute, offset: c.decider.FetchOffset(c.log)}
	}
	return positions
}

// fetchRecords sends a Fetch request for the copiers, and reports whether the session has results for them.
func (f *fetcher) fetchRecords(ctx context.Context, copiers []*copier) (hasResults bool, err error) {
	resp, err := f.sendFetch(ctx, f.session.request(positionsOf(copiers)))
	if err != nil {
		f.session.reset()
		return false, err
	}
	if resp.ErrorCode != 0 && f.session.isIncremental() { // the source may evict a session at any time
		f.session.reset()
		return false, nil
	}
	if resp.ErrorCode != 0 {
		return false, sourceError(resp.ErrorCode)
	}
	f.session.advance(resp)
	// Apache Kafka withholds all partitions from a client that is over its quota. The client library waits.
	isWithheld := resp.ThrottleMillis > 0 && len(resp.Topics) == 0
	if isWithheld {
		for _, c := range copiers {
			c.setProblem(errThrottled)
		}
	}
	return !isWithheld, nil
}

// fetch fetches and appends records. It returns the copiers whose offsets are out of range.
func (f *fetcher) fetch(ctx context.Context, copiers []*copier) (outOfRange []*copier) {
	if len(copiers) == 0 {
		return nil
	}
	hasResults, err := f.fetchRecords(ctx, copiers)
	if err != nil {
		for _, c := range copiers {
			f.fail(c, err)
		}
	}
	if !hasResults {
		return nil
	}
	for _, c := range copiers {
		if p := f.session.result(c.part.Name); p != nil && len(p.RecordBatches) > 0 {
			c.part.Writable() // starts to create its files, so that all partitions share the syncs
		}
	}
	// A final gap means that compaction has removed the last batches of the source's log. The
	// response is then empty, like a full or throttled one, so it takes more requests to tell.
	finalGaps := f.findFinalGaps(ctx, copiers)
	// The copies follow the source's log start offsets. That of a tiered topic is part of the
	// metadata, so the partition returns it as an error, and all are committed together below.
	var starts []metadata.RemoteLogChange
	for _, c := range copiers {
		if !c.isActive() { // it was stopped while the source waited for records
			continue
		}
		p := f.session.result(c.part.Name)
		if p == nil {
			f.session.reset()
			f.fail(c, errNoResponse)
			continue
		}
		if errcode.Code(p.ErrorCode) == errcode.OffsetOutOfRange {
			outOfRange = append(outOfRange, c)
			continue
		}
		err := f.handleRecords(ctx, c, p, finalGaps[c])
		if uncommitted, ok := errors.AsType[*partition.UncommittedStartError](err); ok {
			starts = append(starts, uncommitted.Change)
		} else if err != nil {
			f.fail(c, err)
		}
	}
	if len(starts) > 0 && f.CommitStarts != nil {
		f.CommitStarts(starts) // the next response repeats those that fail
	}
	return outOfRange
}

func responseOf(p *kmsg.FetchResponseTopicPartition) mirror.Response {
	return mirror.Response{
		LogStart:      moldau.Offset(p.LogStartOffset),
		HighWatermark: moldau.Offset(p.HighWatermark),
		Records:       p.RecordBatches,
	}
}

// writtenOf returns the time from which the source's retention counts for the records of p.
func writtenOf(p *kmsg.FetchResponseTopicPartition) moldau.Timestamp {
	if field := wire.TaggedField(&p.UnknownTags, wire.WrittenTag); len(field) == 8 {
		return moldau.Timestamp(binary.BigEndian.Uint64(field))
	}
	return commitlog.WrittenAtTimestamp
}

// handleRecords applies the response for one partition.
func (f *fetcher) handleRecords(
	ctx context.Context, c *copier, p *kmsg.FetchResponseTopicPartition, endsInGap bool,
) error {
	if p.ErrorCode != 0 {
		return sourceError(p.ErrorCode)
	}
	now := f.Env.ClusterClock().Now()
	r := responseOf(p)
	r.EndsInGap = endsInGap
	a, err := c.decider.HandleResponse(c.log, r, now)
	if err != nil {
		return err
	}
	if !c.decider.IsVerified() { // the response was full before it reached the batch to compare
		return nil
	}
	c.checkedEpoch = c.fetchRoute.epoch
	// The source has removed the records at some of these offsets. That is noted first, so that no
	// status shows the records without the gap.
	if a.GapEnd > 0 {
		c.noteGap(now)
	}
	// A run is a slice of consecutive batches. There are several if the decider has added batches
	// of its own to those of the response, for example to fill a gap.
	if len(a.Runs) > 0 {
		if err := c.part.CheckMirrorAppend(c.localEpoch); err != nil {
			// Nothing else frees space on a full disk. A log start offset that must be committed
			// first takes precedence over err, which the next round meets again.
			startErr := f.followStart(c, a.LogStart)
			return cmp.Or(startErr, err)
		}
		if err := f.append(ctx, c, a, r.HighWatermark, writtenOf(p)); err != nil {
			return err
		}
		c.servedAt = now
	}
	c.succeed(r.HighWatermark, now)
	return f.followStart(c, a.LogStart)
}

func (f *fetcher) append(
	ctx context.Context, c *copier, a mirror.Append, sourceEnd moldau.Offset, written moldau.Timestamp,
) error {
	if a.Skipped != (staterecord.OffsetRange{}) {
		if err := f.commit(ctx, c, &wire.MirrorChange{Op: wire.SkipMirrorOffsets, Skipped: a.Skipped}); err != nil {
			return err
		}
		f.Logger.Warn("the source has deleted records before they were mirrored",
			"mirror", f.mirror.Name, "partition", c.part.Name.String(), "offsets", a.Skipped.String())
	}
	// A new local leader detects replaced records by comparing the last copied batch with the
	// source's. Compaction can remove that batch, so for a compacted topic the metadata also
	// records the source's leader epoch, with which the new leader can ask OffsetForLeaderEpoch.
	// recorded is that epoch plus 1, or 0 if there is none.
	settings := c.part.Settings()
	recorded := settings.Mirror.Partitions[c.part.Name.Partition].NextSourceEpoch
	needsEpoch := settings.Log.CompactEnabled || recorded > 0
	if needsEpoch && recorded <= c.fetchRoute.epoch {
		change := &wire.MirrorChange{Op: wire.NoteSourceEpoch, SourceEpoch: c.fetchRoute.epoch}
		if err := f.commit(ctx, c, change); err != nil {
			return err
		}
	}
	if err := f.awaitWritable(ctx, c.part); err != nil {
		return err
	}
	if a.GapEnd > 0 {
		if err := c.part.NoteCompactedSource(a.GapEnd, sourceEnd); err != nil {
			return err
		}
	}
	if err := c.part.AppendMirrored(c.localEpoch, a.Runs, written); err != nil {
		return err
	}
	for _, run := range a.Runs {
		f.counters.bytes.Add(int64(len(run)))
	}
	return nil
}

// awaitWritable waits until the files of a partition exist.
func (f *fetcher) awaitWritable(ctx context.Context, p *partition.Partition) error {
	writable := p.Writable()
	select {
	case <-writable: // the usual case needs no timer
		return nil
	default:
	}
	ctx, cancel := env.WithTimeout(ctx, f.Env.Clock, stepTimeout)
	defer cancel()
	select {
	case <-writable:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// findLogStarts asks for the source's log start offsets after OFFSET_OUT_OF_RANGE, because that
// response does not include them.
func (f *fetcher) findLogStarts(ctx context.Context, copiers []*copier) {
	const earliest = -2 // the timestamp that stands for the log start offset
	req := kmsg.NewPtrListOffsetsRequest()
	req.ReplicaID = -1 // a consumer
	for _, group := range byTopic(copiers) {
		t := kmsg.ListOffsetsRequestTopic{Topic: group[0].part.Name.Topic}
		for _, c := range group {
			p := kmsg.NewListOffsetsRequestTopicPartition()
			p.Partition = c.part.Name.Partition
			p.CurrentLeaderEpoch = int32(c.fetchRoute.epoch)
			p.Timestamp = earliest
			t.Partitions = append(t.Partitions, p)
		}
		req.Topics = append(req.Topics, t)
	}
	f.request(ctx, req, copiers, func(resp kmsg.Response, waiting pending) {
		for _, t := range resp.(*kmsg.ListOffsetsResponse).Topics {
			for _, p := range t.Partitions {
				c := waiting.take(t.Topic, p.Partition)
				if c == nil {
					continue
				}
				err := sourceError(p.ErrorCode)
				if err == nil {
					err = c.decider.HandleOutOfRange(c.log, moldau.Offset(p.Offset))
				}
				if err != nil {
					f.fail(c, err)
				}
			}
		}
	})
}
