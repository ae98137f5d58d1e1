package taskrunner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// fetchWait is the maximum wait of a fetch. shortFetchWait applies when a partition was excluded
// from the fetch, because its queue will probably need data soon.
const (
	fetchWait      = 100 * time.Millisecond
	shortFetchWait = 20 * time.Millisecond
)

// After idleAfter without records, errors or new tasks, fetches wait for idleFetchWait. Records still
// end the wait at once, but a new task must wait for the fetch in flight.
const (
	idleAfter = 3 * time.Second
	// A request that gets no response for a second makes the client check whether the leader has
	// moved, so the wait is shorter than that.
	idleFetchWait = 800 * time.Millisecond
)

// Fetcher fetches records for all tasks of an instance and fills their queues. A queue holds the
// fetched batches of one input partition. Each leader has its own fetch in flight, so an idle or
// hung broker does not delay the partitions of the others. One goroutine plans the fetches and
// handles their responses.
type Fetcher struct {
	instance *Instance
	wake     env.Signal // a queue has drained or was added
	brokers  map[ident.BrokerID]*brokerFetchState
	inFlight map[moldau.TopicPartition]bool
	activeAt time.Time // when there was last a record, an error or a new task

	mu struct {
		sync.Mutex
		queues      []*queue
		owners      map[*queue]*Worker
		inputQueues int64 // those that are not of repartition topics
	}
}

// brokerFetchState is the state of the fetches from one leader.
type brokerFetchState struct {
	inFlight     bool
	rotation     int       // rotates the partition order, since a response may not fit all
	retryAt      time.Time // no fetch before this time
	globalsAt    time.Time // no fetch for global tables alone before this time
	failingSince time.Time // zero while fetches succeed
}

// fetchRequest is a fetch from one leader. If the leader is NoBroker, it is a metadata request for
// the partitions instead.
type fetchRequest struct {
	leader  ident.BrokerID
	from    []cluster.Position // those of queues, and then those of global tables
	queues  []*queue
	skipped bool // it omits queues of this leader that are full or backing off
	wait    time.Duration
	fetched []cluster.Fetched
	err     error
}

// foundNothing reports whether a fetch has succeeded and returned no records.
func (r *fetchRequest) foundNothing() bool {
	hasNews := func(f cluster.Fetched) bool { return f.Code != errcode.None || len(f.Records) > 0 }
	return r.err == nil && r.leader != ident.NoBroker && !slices.ContainsFunc(r.fetched, hasNews)
}

func newFetcher(i *Instance) *Fetcher {
	ft := &Fetcher{instance: i, wake: env.NewSignal()}
	ft.brokers = make(map[ident.BrokerID]*brokerFetchState)
	ft.inFlight = make(map[moldau.TopicPartition]bool)
	ft.mu.owners = make(map[*queue]*Worker)
	return ft
}

func (ft *Fetcher) add(q *queue, w *Worker) {
	q.drained = ft.wake
	ft.mu.Lock()
	ft.mu.queues = append(ft.mu.queues, q)
	ft.mu.owners[q] = w
	if !q.isInternal {
		ft.mu.inputQueues++
	}
	ft.mu.Unlock()
	ft.wake.Notify()
}

func (ft *Fetcher) remove(q *queue) {
	ft.mu.Lock()
	defer ft.mu.Unlock()
	ft.mu.queues = slices.DeleteFunc(ft.mu.queues, func(one *queue) bool { return one == q })
	if ft.mu.owners[q] != nil && !q.isInternal { // a task that has failed to open has not added its queues
		ft.mu.inputQueues--
	}
	delete(ft.mu.owners, q)
}

// queues returns the queues of the open tasks.
func (ft *Fetcher) queues() []*queue {
	ft.mu.Lock()
	defer ft.mu.Unlock()
	return slices.Clone(ft.mu.queues)
}

// run fetches until ctx ends.
func (ft *Fetcher) run(ctx context.Context) error {
	var senders sync.WaitGroup
	defer senders.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	responses := make(chan *fetchRequest)
	tick := time.NewTimer(retryDelay) // ends the backoff of partitions and brokers
	defer tick.Stop()
	for {
		isIdle := ft.instance.now().Sub(ft.activeAt) >= idleAfter
		if isIdle {
			tick.Reset(idleFetchWait)
		} else {
			tick.Reset(retryDelay)
		}
		for _, request := range ft.planFetches(ft.instance.now()) {
			if isIdle && request.wait == fetchWait {
				request.wait = idleFetchWait
			}
			ft.setInFlight(request, true /* inFlight */)
			delay := ft.fetchDelay(request)
			senders.Go(func() {
				if delay > 0 && sleep(ctx, delay) != nil {
					return
				}
				ft.send(ctx, request)
				select {
				case responses <- request:
				case <-ctx.Done():
				}
			})
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ft.wake:
			ft.activeAt = ft.instance.now()
		case <-tick.C:
		case request := <-responses:
			ft.setInFlight(request, false /* inFlight */)
			if !request.foundNothing() {
				ft.activeAt = ft.instance.now()
			}
			err := ft.handleResponse(ctx, request)
			if err != nil && !cluster.IsRetriable(err) && ctx.Err() == nil {
				return err
			}
			ft.recordOutcome(request.leader, err)
		}
	}
}

// fetchNow fetches from all leaders, one after the other, without waiting for new records.
func (ft *Fetcher) fetchNow(ctx context.Context) error {
	for _, b := range ft.brokers {
		b.globalsAt = time.Time{}
	}
	for _, request := range ft.planFetches(ft.instance.now()) {
		request.wait = 0
		ft.send(ctx, request)
		if err := ft.handleResponse(ctx, request); err != nil {
			return err
		}
	}
	return nil
}

func (ft *Fetcher) setInFlight(request *fetchRequest, inFlight bool) {
	ft.brokers[request.leader].inFlight = inFlight
	for _, p := range request.from {
		ft.inFlight[p.TopicPartition] = inFlight
	}
}

// recordOutcome backs off from a leader after an error, and logs the end of a long outage.
func (ft *Fetcher) recordOutcome(leader ident.BrokerID, err error) {
	b, now := ft.brokers[leader], ft.instance.now()
	// A metadata request returns at once even if there is still no leader, so it backs off too.
	if err != nil || leader == ident.NoBroker {
		b.retryAt = now.Add(retryDelay)
	}
	switch {
	case err != nil && b.failingSince.IsZero():
		b.failingSince = now
	case err == nil && !b.failingSince.IsZero():
		outage := now.Sub(b.failingSince)
		if outage > time.Second && leader != ident.NoBroker {
			ft.instance.log("broker is reachable again", nil, "broker", leader, "outage", outage.Round(time.Second))
		}
		b.failingSince = time.Time{}
	}
}

// planFetches returns a request for each leader that has none in flight and whose partitions need
// data. A partition is in at most one request, even if its leader changes.
func (ft *Fetcher) planFetches(now time.Time) (requests []*fetchRequest) {
	byLeader := make(map[ident.BrokerID]*fetchRequest)
	requestFor := func(p moldau.TopicPartition) *fetchRequest { // nil if p cannot be fetched now
		leader := ft.instance.cluster.Leader(p)
		if b := getOrCreate(&ft.brokers, leader); b.inFlight || now.Before(b.retryAt) || ft.inFlight[p] {
			return nil
		}
		if byLeader[leader] == nil {
			byLeader[leader] = &fetchRequest{leader: leader, wait: fetchWait}
			requests = append(requests, byLeader[leader])
		}
		return byLeader[leader]
	}
	ft.mu.Lock()
	queuedBytes := 0
	for _, q := range ft.mu.queues {
		queuedBytes += q.wakeFetcherAtHalf()
	}
	for _, q := range ft.mu.queues {
		request := requestFor(q.TopicPartition)
		if request == nil {
			continue
		}
		// Without room, only the partitions whose queues are empty are fetched.
		hasRoom := queuedBytes < maxReadAheadBytes
		if at, ok := q.nextFetch(hasRoom, now); ok {
			request.from = append(request.from, at)
			request.queues = append(request.queues, q)
		} else {
			request.skipped = true
		}
	}
	ft.mu.Unlock()
	for _, at := range ft.instance.globals.positions(now) {
		if request := requestFor(at.TopicPartition); request != nil {
			request.from = append(request.from, at)
		}
	}
	return slices.DeleteFunc(requests, func(request *fetchRequest) bool {
		return !ft.brokers[request.leader].prepare(request, now)
	})
}

// prepare sets the wait time and partition order of a request and reports whether to send it.
func (b *brokerFetchState) prepare(request *fetchRequest, now time.Time) bool {
	n := len(request.queues)
	if n == 0 && request.skipped {
		// Only global tables are left in the request. It must not long-poll, because the omitted
		// queues will need the leader soon.
		if len(request.from) == 0 || now.Before(b.globalsAt) {
			return false
		}
		request.wait = 0
		b.globalsAt = now.Add(retryDelay)
	} else if request.skipped {
		request.wait = shortFetchWait
	}
	b.rotation++
	if n > 0 {
		first := b.rotation % n
		request.queues = slices.Concat(request.queues[first:], request.queues[:first])
		request.from = slices.Concat(request.from[first:n], request.from[:first], request.from[n:])
	}
	return true
}

// send sends a request and stores the response in it.
func (ft *Fetcher) send(ctx context.Context, request *fetchRequest) {
	if request.leader == ident.NoBroker {
		request.err = ft.instance.findLeaders(ctx, request.from)
		return
	}
	request.fetched, request.err = ft.instance.cluster.Fetch(ctx, request.from, request.wait)
}

// findLeaders refreshes the leaders of the partitions.
func (i *Instance) findLeaders(ctx context.Context, of []cluster.Position) error {
	var topics []string
	for _, p := range of {
		topics = append(topics, p.Topic)
	}
	slices.Sort(topics)
	_, err := i.cluster.Partitions(ctx, slices.Compact(topics))
	return err
}

// handleResponse passes the fetched records to the queues and global tables.
func (ft *Fetcher) handleResponse(ctx context.Context, request *fetchRequest) error {
	from := request.from
	queues := request.queues
	fetched := request.fetched
	err := request.err
	if err != nil {
		return err
	}
	for i := range fetched {
		f := &fetched[i]
		at := slices.IndexFunc(from, func(p cluster.Position) bool { return p.TopicPartition == f.TopicPartition })
		if at < 0 {
			continue
		}
		var failed error // does not stop the handling of other partitions
		if at < len(queues) {
			failed = ft.handleFetch(ctx, queues[at], from[at], f)
		} else {
			failed = ft.instance.globals.handleFetch(ctx, f)
		}
		if err == nil || (cluster.IsRetriable(err) && failed != nil) { // keep the first permanent error
			err = failed
		}
	}
	return err
}

// handleFetch adds the response for one partition to its queue, or resets the fetch position if the
// partition cannot be read at from.
func (ft *Fetcher) handleFetch(ctx context.Context, q *queue, from cluster.Position, f *cluster.Fetched) error {
	recreated := q.isRecreated(f)
	if recreated || f.Diverged != nil || f.Code == errcode.OffsetOutOfRange {
		to, reason, err := ft.resetPosition(ctx, from, f, recreated)
		if errors.Is(err, errDeposedLeader) {
			return ft.awaitLeader(ctx, q, from, err)
		}
		// The guard refuses a reset if the input's records can reach a state store, which must not
		// miss or repeat any.
		if err == nil && !q.guard.allowsReset(from.Offset, to.Offset, recreated) {
			return ft.refuseReset(ctx, q, from, reason)
		}
		if err == nil {
			q.seek(to, f.ID)
			ft.instance.log("fetch position was reset", errors.New(reason),
				"partition", q.TopicPartition, "from", from.Offset, "to", to.Offset)
		}
		return err
	}
	err := cluster.ErrorFor(f.Code, "read %v", q.TopicPartition)
	if cluster.IsRetriable(err) {
		q.delayFetch(ft.instance.now())
		return nil
	}
	if err != nil {
		return err
	}
	q.guard.isArmed = q.guard.feedsState // the position has proved valid, so it may no longer be reset
	if err := q.noteGap(ctx, ft.instance.cluster, from, f); err != nil {
		return err
	}
	added, err := q.push(from, f, ft.mayKeepResponses())
	if added || len(f.Records) > 0 { // transaction markers advance the position too
		ft.mu.Lock()
		w := ft.mu.owners[q]
		ft.mu.Unlock()
		if w != nil {
			w.wakeUp()
		}
	}
	return err
}

// mayKeepResponses reports whether a response for each partition of an input topic takes at most a quarter
// of Config.CacheBytes.
func (ft *Fetcher) mayKeepResponses() bool {
	ft.mu.Lock()
	defer ft.mu.Unlock()
	return ft.mu.inputQueues*responseBytes <= ft.instance.config.CacheBytes/4
}

// errDeposedLeader means that a partition's records were read from a later leader than the one that
// has responded.
var errDeposedLeader = errors.New("the broker has been replaced as the leader and does not know it yet")

// awaitLeader keeps the fetch position of q and looks up its leader again.
func (ft *Fetcher) awaitLeader(ctx context.Context, q *queue, from cluster.Position, cause error) error {
	// Log the wait only once per leader epoch.
	if q.awaitedEpoch != from.Epoch {
		q.awaitedEpoch = from.Epoch
		ft.instance.log("waiting for the current leader", cause, "partition", q.TopicPartition)
	}
	q.delayFetch(ft.instance.now())
	return ft.instance.findLeaders(ctx, []cluster.Position{from})
}

// resetPosition returns where to resume a partition that cannot be read at from, and the reason.
// After log truncation it resumes at the truncation point; records that were already processed are
// not undone (ST-P16). It returns errDeposedLeader if the log only seems short because a former
// leader has responded. A reset would then process records twice.
func (ft *Fetcher) resetPosition(
	ctx context.Context, from cluster.Position, f *cluster.Fetched, recreated bool,
) (to cluster.Position, reason string, err error) {
	const truncated = "the log was truncated below the consumed offset, for example by an unclean leader election"
	if f.Diverged != nil && !recreated {
		to = *f.Diverged
		to.Offset = min(to.Offset, from.Offset) // a reset must not skip records
		return to, truncated, nil
	}
	bounds, err := ft.instance.cluster.Bounds(ctx, []moldau.TopicPartition{f.TopicPartition})
	if err != nil {
		return to, "", err
	}
	to = cluster.At(f.TopicPartition, bounds[0].LogStart)
	switch {
	case recreated:
		return to, "the topic was deleted and recreated", nil
	case from.Offset < to.Offset:
		return to, "records were deleted before they were read", nil
	case bounds[0].LeaderEpoch != ident.NoEpoch && bounds[0].LeaderEpoch < from.Epoch:
		return to, "", fmt.Errorf("offset %d was read in leader epoch %d, but the response is from epoch %d: %w",
			from.Offset, from.Epoch, bounds[0].LeaderEpoch, errDeposedLeader)
	}
	to.Offset = min(from.Offset, bounds[0].HighWatermark)
	return to, truncated, nil
}
