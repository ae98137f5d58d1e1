package taskrunner

import (
	"context"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// writerBacklog has the time from which another application has unprocessed input. That comes from the last
// records that it has processed. No watermark keeps a task from processing, so applications in a loop can
// wait for that time. The zero value means that there is no such input, or no permission to see it.
type writerBacklog struct {
	exists bool
	from   moldau.Timestamp
	// withoutSkipping omits the partitions whose records are being skipped, and whose time therefore stands
	// still. It is for a writer that keeps up with its input.
	withoutSkipping moldau.Timestamp
}

// backlogRequest asks for the backlog of a writer in some inputs among the offsets of its application.
type backlogRequest struct {
	name        string // in upstreamPoll.sinks
	application string
	offsets     upstreamOffsets
	inputs      []committedOffset
	// needsMembers is set if the backlog counts only while the application is running.
	needsMembers bool
}

// backlogResponse is zero if the backlog does not count.
type backlogResponse struct {
	backlog   writerBacklog
	inputs    upstreamInputs
	inputsErr error
}

// fetchBacklogs adds the backlogs to u.sinks. The requests share a deadline, as in fetchOffsets.
func (u *upstreamPoll) fetchBacklogs(ctx context.Context, requests []backlogRequest) {
	limited, cancel := context.WithTimeout(ctx, upstreamTimeout)
	defer cancel()
	responses := make([]backlogResponse, len(requests))
	requestConcurrently(len(requests), func(n int) { responses[n] = u.fetchBacklog(limited, requests[n]) })
	for n, request := range requests {
		response := responses[n]
		u.noteDeniedInputs(ctx, request.inputs, response.inputsErr)
		progress := u.sinks[request.name]
		progress.backlog = response.backlog
		if !response.inputs.polledAt.IsZero() {
			progress.inputs = response.inputs
		}
		u.sinks[request.name] = progress
	}
}

// fetchBacklog runs concurrently, so it must not change u.
func (u *upstreamPoll) fetchBacklog(ctx context.Context, request backlogRequest) backlogResponse {
	if !u.mayProcessInput(ctx, request) {
		return backlogResponse{}
	}
	unknown := writerBacklog{exists: true, from: moldau.NoTimestamp, withoutSkipping: moldau.NoTimestamp}
	if !request.offsets.isComplete {
		return backlogResponse{backlog: unknown}
	}
	polled, err := u.fetchInputs(ctx, request.inputs)
	if err != nil {
		unknown.exists = !isPermanentError(ctx, err)
		return backlogResponse{backlog: unknown, inputsErr: err}
	}
	return backlogResponse{backlog: u.backlogOf(request.inputs, polled), inputs: polled}
}

// mayProcessInput reports whether an application is expected to process its input, or its group is unavailable
// for now.
func (u *upstreamPoll) mayProcessInput(ctx context.Context, request backlogRequest) bool {
	if err := request.offsets.err; err != nil {
		return cluster.IsRetriable(err) // a denial stays one after the deadline of ctx
	}
	if !request.needsMembers {
		return true
	}
	hasMembers, err := u.instance.cluster.HasMembers(ctx, request.application)
	if err != nil {
		return !isPermanentError(ctx, err)
	}
	return hasMembers
}

// backlogOf returns the backlog of some inputs of an application, given their positions.
func (u *upstreamPoll) backlogOf(inputs []committedOffset, polled upstreamInputs) writerBacklog {
	now := moldau.Timestamp(polled.polledAt.UnixMilli())
	backlog := writerBacklog{from: maxTimestamp, withoutSkipping: maxTimestamp}
	for _, o := range inputs {
		hasBacklog := polled.positions[o.TopicPartition] < polled.ends[o.TopicPartition]
		// A partition in which a bounded run has just found records is not idle either.
		activeAt, isBounded := o.entries[activeAtEntry]
		isActive := isBounded && saturate.Millis(now-activeAt) < u.instance.config.IdleTimeout
		hasDueRecords := o.bufferedTime() < o.progress.floor
		if !hasBacklog && !isActive && !hasDueRecords {
			continue
		}
		backlog.exists = true
		from := min(o.progress.floor, o.bufferedTime())
		backlog.from = min(backlog.from, from)
		if _, isSkipping := o.entries[emptySinceEntry]; !isSkipping {
			backlog.withoutSkipping = min(backlog.withoutSkipping, from)
		}
	}
	return backlog
}

// backlogTime returns the time from which the named writer has unprocessed input, or maxTimestamp.
func (s *progressSnapshot) backlogTime(name string) moldau.Timestamp {
	backlog := s.upstream[name].backlog
	switch {
	case !backlog.exists:
		return maxTimestamp
	case s.keepsUp(name):
		return backlog.withoutSkipping
	}
	return backlog.from
}

// keepsUp reports whether the named writer kept up with its input at about the last poll.
func (s *progressSnapshot) keepsUp(name string) bool {
	return s.at.Sub(s.upstream[name].keptUpAt) < maxObservationGap
}

// deniedPollDelay is the time before a poll repeats a denied request, which the broker may log.
const deniedPollDelay = time.Minute

// denial is the permanent error of a request about another application.
type denial struct {
	err error
	at  time.Time
}

// noteDenial keeps a permanent error in denials for deniedPollDelay.
func (u *upstreamPoll) noteDenial(ctx context.Context, denials map[string]denial, key string, err error) {
	if _, isNoted := denials[key]; !isNoted && isPermanentError(ctx, err) {
		denials[key] = denial{err: err, at: u.at}
	}
}

func (d denial) hasExpired(now time.Time) bool { return now.Sub(d.at) >= deniedPollDelay }
