package taskrunner

import (
	"context"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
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

// followInactiveSinks adds the inactive writers to u.sinks. It must run after followWriters, which may have
// added some of them for another topic.
func (u *upstreamPoll) followInactiveSinks(ctx context.Context, writers map[string]topicWriters) {
	for _, ofTopic := range writers {
		for sink, isActive := range ofTopic.sinks {
			if isActive {
				continue
			}
			offsets := u.offsetsOf(ctx, sink.application)
			inputs := sink.inputsIn(offsets.current)
			progress, isFollowed := u.sinks[sink.String()]
			if !isFollowed { // a task that has just read its header must not forget it
				progress = upstreamProgress{watermark: moldau.NoTimestamp, pending: true}
			}
			if !isFollowed && offsets.isComplete {
				progress.watermark, _ = limitUpstreamWatermark(sink.watermarkIn(offsets.current), inputs)
			}
			if u.mayBeRunning(ctx, sink.application) {
				progress.backlog, progress.inputs = u.backlogOf(ctx, offsets, inputs)
			}
			u.sinks[sink.String()] = progress
		}
	}
}

// mayBeRunning reports whether the group of an application has members, or is unavailable for now.
func (u *upstreamPoll) mayBeRunning(ctx context.Context, application string) bool {
	if err := u.offsetsOf(ctx, application).err; err != nil {
		return !isPermanentError(ctx, err)
	}
	limited, cancel := context.WithTimeout(ctx, upstreamTimeout)
	defer cancel()
	hasMembers, err := u.instance.cluster.HasMembers(limited, application)
	if err != nil {
		return !isPermanentError(ctx, err)
	}
	return hasMembers
}

// backlogOf returns the backlog of some inputs among the offsets of an application, and their positions.
func (u *upstreamPoll) backlogOf(
	ctx context.Context, offsets upstreamOffsets, inputs []committedOffset,
) (writerBacklog, upstreamInputs) {
	unknown := writerBacklog{exists: true, from: moldau.NoTimestamp, withoutSkipping: moldau.NoTimestamp}
	if !offsets.isComplete {
		return unknown, upstreamInputs{}
	}
	polled, err := u.fetchInputs(ctx, inputs)
	if err != nil {
		unknown.exists = !isPermanentError(ctx, err)
		return unknown, upstreamInputs{}
	}
	now := moldau.Timestamp(polled.polledAt.UnixMilli())
	backlog := writerBacklog{from: maxTimestamp, withoutSkipping: maxTimestamp}
	for _, o := range inputs {
		hasBacklog := polled.positions[o.TopicPartition] < polled.ends[o.TopicPartition]
		// A partition in which a bounded run has just found records is not idle either.
		activeAt, isBounded := o.entries[activeAtEntry]
		isActive := isBounded && saturate.Millis(now-activeAt) < u.instance.config.IdleTimeout
		if !hasBacklog && !isActive {
			continue
		}
		backlog.exists = true
		backlog.from = min(backlog.from, o.progress.floor)
		if _, isSkipping := o.entries[emptySinceEntry]; !isSkipping {
			backlog.withoutSkipping = min(backlog.withoutSkipping, o.progress.floor)
		}
	}
	return backlog, polled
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
	if isPermanentError(ctx, err) {
		denials[key] = denial{err: err, at: u.at}
	}
}

func (d denial) hasExpired(now time.Time) bool { return now.Sub(d.at) >= deniedPollDelay }
