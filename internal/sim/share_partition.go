package sim

import (
	"encoding/binary"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/share"
	"github.com/moldau/moldau/internal/core/sharestate"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// sharePartition drives the delivery state of the share group on the leader of a data partition.
type sharePartition struct {
	*share.Partition // nil until the state has been read
	replica          *localReplica
	broker           *broker
	queue            *queue // the invariant checker's record of the deliveries
	leaderEpoch      ident.LeaderEpoch
	stateEpoch       int32

	isWriting, isProducing bool // a write of the state, or a batch of dead letters, is in flight
	replies                []shareReply
	timer                  *event // for the next end of a lock, a backoff or a delay
}

// shareReply is a response that waits until the share coordinator has stored a version of the
// delivery state.
type shareReply struct {
	version share.Version
	send    func(errcode.Code)
}

// shareRequest is a ShareFetch request for one partition. Without maxRecords, it is a ShareAcknowledge
// request.
type shareRequest struct {
	partition  moldau.TopicPartition
	member     share.Member
	acks       share.Acknowledgements
	mode       share.Mode
	maxRecords int32
	isDropped  bool // stands for the loss of the member's connection
}

// shareResponse is the response to a shareRequest.
type shareResponse struct {
	ackCode errcode.Code
	ranges  []share.Range
}

func (b *broker) startShareCoordinator(options coordinator.Options) {
	b.shareStates = coordinator.NewStepped(coordinator.Kind[*sharestate.States, staterecord.ShareRecord]{
		Name:   "share coordinator",
		Decode: staterecord.DecodeShareRecord,
		New:    sharestate.New,
		Effect: func(int32, ident.LeaderEpoch, any) {},
	}, options)
	b.coordinators.Add(ident.ShareTopic, b.shareStates)
}

// executeShareState runs a request on this broker's share coordinator.
func (b *broker) executeShareState(
	request staterecord.ShareRequest, respond func(staterecord.ShareResult, errcode.Code),
) {
	b.shareStates.Do(0 /* partition */, coordinator.Command[*sharestate.States, staterecord.ShareRecord]{
		Execute: func(s *sharestate.States, now time.Time, ticket rsm.Ticket) sharestate.Output {
			return s.Execute(now, ticket, b.image, &request)
		},
		Done: responder(func(result staterecord.ShareResult, code errcode.Code) {
			if code == errcode.None {
				code = result.Code
			}
			respond(result, code)
		}),
	})
}

// serveShare acknowledges and acquires records. The first request of a leader epoch loads the state.
func (b *broker) serveShare(request shareRequest, respond func(shareResponse, errcode.Code)) {
	r := b.replica(request.partition)
	if r == nil || !r.IsLeader() || !r.Online() {
		respond(shareResponse{}, errcode.NotLeaderOrFollower)
		return
	}
	if r.share == nil || !r.share.isCurrent() {
		r.share = &sharePartition{
			replica:     r,
			broker:      b,
			queue:       b.sim.queues[r.Name.Partition],
			leaderEpoch: r.Epoch(),
		}
		r.share.load()
	}
	if r.share.Partition == nil {
		respond(shareResponse{}, errcode.CoordinatorLoadInProgress)
		return
	}
	r.share.serve(request, respond)
	r.share.proceed()
}

// isCurrent reports whether the replica still leads in the epoch for which sp was created.
func (sp *sharePartition) isCurrent() bool {
	r := sp.replica
	return r.share == sp && r.IsLeader() && r.Online() && r.Epoch() == sp.leaderEpoch
}

// askCoordinator sends one request. done is not called if the partition is no longer current.
func (sp *sharePartition) askCoordinator(
	op staterecord.ShareOp, state staterecord.ShareState, done func(staterecord.ShareResult, errcode.Code),
) {
	b := sp.broker
	b.shareSequence++
	request := staterecord.ShareRequest{
		Op:         op,
		Key:        staterecord.ShareKey{Group: shareGroup, Topic: sp.replica.ID, Partition: sp.replica.Name.Partition},
		Token:      staterecord.FencingToken{Epoch: sp.leaderEpoch, Sequence: b.shareSequence},
		StateEpoch: sp.stateEpoch,
		State:      state,
	}
	serve := func(to *broker, respond func(staterecord.ShareResult, errcode.Code)) {
		to.executeShareState(request, respond)
	}
	to := b.leaderOf(coordinatorPartition(ident.ShareTopic))
	send(b.sim, b.process, to, serve, func(result staterecord.ShareResult, code errcode.Code) {
		if sp.isCurrent() {
			done(result, code)
		}
	})
}

func (sp *sharePartition) load() {
	sp.askCoordinator(staterecord.ReadShare, staterecord.ShareState{},
		func(result staterecord.ShareResult, code errcode.Code) {
			b, r := sp.broker, sp.replica
			if code != errcode.None {
				r.share = nil
				return
			}
			b.tracef("loads the share state of %v: %+v", r.Name, result.State)
			b.sim.count(shareStatesLoaded)
			if result.State.Start == staterecord.NoStartOffset {
				result.State.Start = r.HighWatermark()
			}
			sp.stateEpoch = result.StateEpoch
			sp.Partition = share.Load(b.Now(), b.sim.plan.delivery, result.State, share.Log{
				LeaderEpoch: sp.leaderEpoch,
				Start:       r.LogStart(),
				End:         r.log.End(),
				EpochEnd:    r.log.EpochEnd,
			})
			if sp.HasDeadLetters() {
				b.sim.count(deadLettersResumed)
			}
			sp.proceed()
		})
}

func (sp *sharePartition) serve(request shareRequest, respond func(shareResponse, errcode.Code)) {
	now := sp.broker.Now()
	var response shareResponse
	var version share.Version
	if len(request.acks.Batches) > 0 {
		version, response.ackCode = sp.Acknowledge(now, request.member, request.acks)
	}
	if response.ackCode == errcode.None {
		sp.queue.acknowledged(sp, request.member, request.acks)
	}
	deliver := func() {}
	switch {
	case request.isDropped:
		sp.DropMember(now, request.member)
		sp.queue.sessionEnded(sp, request.member)
	case request.acks.IsClosing:
		sp.CloseMember(now, request.member)
		sp.queue.sessionEnded(sp, request.member)
	case request.maxRecords > 0:
		a := sp.acquire(request)
		version = max(version, a.Version) // the response waits until both changes are stored
		// A deposed leader may acquire any record, so the checker objects only once they are sent.
		checkDelivery := sp.queue.acquired(sp, request.member, a.Ranges)
		deliver = func() {
			if !sp.Send(sp.broker.Now(), a) { // the acquisition is no longer valid
				sp.Cancel(sp.broker.Now(), a)
				return
			}
			response.ranges = a.Ranges
			checkDelivery()
		}
	}
	sp.replies = append(sp.replies, shareReply{version, func(code errcode.Code) {
		if code == errcode.None {
			deliver()
		}
		respond(response, code)
	}})
}

func (sp *sharePartition) acquire(request shareRequest) share.Acquisition {
	b, r := sp.broker, sp.replica
	sp.ObserveLog(b.Now(), r.LogStart(), r.HighWatermark())
	var scan share.Scan
	for sp.NextRead(b.Now(), request.maxRecords, &scan) {
		result, code := b.consume(r.Name, scan.Offset, scan.ReadCommitted)
		if code != errcode.None || len(result.records) == 0 {
			break
		}
		for _, a := range result.aborted {
			scan.Aborted = append(scan.Aborted, share.AbortedTxn{Producer: a.Producer, First: a.First, Last: a.Last})
		}
		for batch := range batches(result.records) {
			if !scan.Add(batch, &b.sim.codecs) {
				break
			}
		}
		if a := sp.Acquire(b.Now(), request.member, request.mode, &scan); a.Records > 0 {
			return a
		}
	}
	return share.Acquisition{}
}

// proceed does what the latest change has made possible.
func (sp *sharePartition) proceed() {
	if !sp.isCurrent() {
		return
	}
	sp.write()
	sp.produceDeadLetters()
	var waiting []shareReply
	for _, reply := range sp.replies {
		if sp.IsWritten(reply.version) {
			reply.send(errcode.None)
		} else {
			waiting = append(waiting, reply)
		}
	}
	sp.replies = waiting
	sp.timer.cancel()
	if deadline, ok := sp.Deadline(); ok {
		sp.timer = sp.broker.after(deadline.Sub(sp.broker.Now()), func() {
			sp.Tick(sp.broker.Now())
			sp.proceed()
		})
	}
}

func (sp *sharePartition) write() {
	if sp.isWriting {
		return
	}
	b := sp.broker
	w, ok := sp.NextWrite(b.Now())
	if !ok {
		return
	}
	sp.isWriting = true
	sp.askCoordinator(w.Op, w.State, func(_ staterecord.ShareResult, code errcode.Code) {
		switch code {
		case errcode.None:
			sp.queue.stored(w.State)
			sp.Written(b.Now(), w.Version)
		case errcode.FencedLeaderEpoch, errcode.FencedStateEpoch:
			b.sim.count(shareWritesFenced)
			sp.replica.share = nil
			for _, reply := range sp.replies {
				reply.send(errcode.NotLeaderOrFollower)
			}
		default:
			b.sim.count(shareWritesFailed)
		}
		sp.proceedAfter(code, &sp.isWriting)
	})
}

// proceedAfter clears the flag of an operation that has ended, after a backoff if it has failed.
func (sp *sharePartition) proceedAfter(code errcode.Code, isRunning *bool) {
	var backoff time.Duration
	if code != errcode.None {
		backoff = sp.broker.scheduler.between(0, retryBackoff)
	}
	sp.broker.after(backoff, func() {
		*isRunning = false
		sp.proceed()
	})
}

// produceDeadLetters writes one batch whose records hold the partition and offset of the originals.
func (sp *sharePartition) produceDeadLetters() {
	if sp.isProducing || !sp.HasDeadLetters() {
		return
	}
	b := sp.broker
	letters := sp.DeadLetters()
	// Retention goes by these timestamps, and a fault may have set the broker's clock wrong. The
	// process that injects the faults, the operator, has the true time.
	now := moldau.Timestamp(b.sim.operator.Now().UnixMilli())
	builder := record.NewBuilder(0 /* base offset */)
	for _, l := range letters {
		for offset := l.First; offset <= l.Last; offset++ {
			builder.Add(record.Record{
				Timestamp: now,
				Key:       []byte{byte(sp.replica.Name.Partition)},
				Value:     binary.BigEndian.AppendUint64(nil, uint64(offset)),
			})
		}
	}
	request := produceRequest{partition: moldau.TopicPartition{Topic: deadLetterTopic}, batch: mustBuild(builder)}
	serve := func(to *broker, respond func(moldau.Offset, errcode.Code)) { to.produce(request, respond) }
	sp.isProducing = true
	send(b.sim, b.process, b.leaderOf(request.partition), serve, func(_ moldau.Offset, code errcode.Code) {
		if code == errcode.None {
			sp.DeadLettersWritten(b.Now(), letters)
		}
		sp.proceedAfter(code, &sp.isProducing)
	})
}
