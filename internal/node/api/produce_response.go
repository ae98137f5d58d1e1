package api

import (
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Committed implements partition.Waiter. It records the outcome of a waiting append.
func (p *produceOp) Committed(index int, code errcode.Code) {
	p.mu.Lock()
	if !p.closed {
		p.waiting[index].code = code
	}
	p.mu.Unlock()
	if p.pending.Add(-1) == 0 {
		p.done.Do(func() { close(p.ready) })
	}
}

// wait responds once every waiting append has an outcome or the request times out.
func (p *produceOp) wait() server.Pending {
	p.call = nil
	p.ready = make(chan struct{})
	if p.pending.Add(-1) == 0 { // drop the handler's count
		return server.Now(p.write)
	}
	timer := p.handlers.Env.Clock.AfterFunc(p.deadline.Sub(p.handlers.Env.Clock.Now()), func() {
		p.done.Do(func() { close(p.ready) })
	})
	return server.Later(p.ready, func(r *server.Reply) {
		timer.Stop()
		p.write(r)
	}, func() { timer.Stop() })
}

// applyOutcomes copies the outcomes of waiting appends into the results. An append without an
// outcome gets REQUEST_TIMED_OUT. It may still be committed later, so the client must treat its
// result as unknown.
func (p *produceOp) applyOutcomes() {
	if !p.waited {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	for i, w := range p.waiting {
		if !w.waits || w.code == errcode.None {
			continue
		}
		r := &p.results[i]
		r.Code = w.code
		if w.code != errcode.RequestTimedOut {
			r.BaseOffset = -1
			r.LogAppendTime = moldau.NoTimestamp
			r.LogStart = -1
		}
		p.addLeaderHint(r, w.topic)
	}
}

// write encodes the response. It recycles p only if no append waited, because a partition may
// otherwise still hold a reference.
func (p *produceOp) write(r *server.Reply) {
	p.applyOutcomes()
	w := wire.NewProduceResponse(r.Buf, p.version, len(p.topics))
	results := p.results
	for _, t := range p.topics {
		w.Topic(t.name, t.id, t.partitions)
		for _, res := range results[:t.partitions] {
			r.CountErrorCode(res.Code)
			if p.version < wire.ProduceBatchesVersion {
				res.Code = codeForOldFormat(res.Code)
			}
			w.Partition(res)
		}
		results = results[t.partitions:]
	}
	r.Mute(p.throttle) // the connection serves no request for this long after the response
	r.Buf = w.End(r.ThrottleMillis(), p.endpoints)
	if !p.waited {
		p.recycle()
	}
}

// reject sets the error of a partition's result. topic may be nil.
func (p *produceOp) reject(res *wire.ProduceResult, topic *metadata.Topic, code errcode.Code, message string) {
	res.Code = code
	res.ErrorMessage = message
	if topic == nil {
		return
	}
	// If another broker may have led the partition meanwhile, the gap may exist only in this log.
	if code == errcode.OutOfOrderSequenceNumber && p.handlers.mayBeDeposed(topic.ID, res.Index) {
		res.Code = errcode.NotLeaderOrFollower
		res.ErrorMessage = "another broker may have received the producer's previous batch"
	}
	p.addLeaderHint(res, topic.ID)
}

// addLeaderHint adds the current leader and its endpoint to NOT_LEADER_OR_FOLLOWER since v10
// (KIP-951).
func (p *produceOp) addLeaderHint(res *wire.ProduceResult, topic ident.TopicID) {
	if res.Code == errcode.NotLeaderOrFollower && p.version >= 10 {
		res.Leader, p.endpoints = p.handlers.leaderHint(p.client, topic, res.Index, p.endpoints)
	}
}

func (p *produceOp) rejectBatch(res *wire.ProduceResult, rejection *record.Rejection) {
	res.Code = rejection.Code
	res.ErrorMessage = rejection.Message
	for _, r := range rejection.Records {
		res.RecordErrors = append(res.RecordErrors, wire.RecordError{BatchIndex: r.Index, Message: r.Message})
	}
}

// firstError returns the first partition error. It is used for acks=0, which has no response.
func (p *produceOp) firstError() error {
	for _, r := range p.results {
		if r.Code != errcode.None {
			return fmt.Errorf("a Produce request with acks=0 failed for partition %d: %s %s",
				r.Index, r.Code, r.ErrorMessage)
		}
	}
	return nil
}
