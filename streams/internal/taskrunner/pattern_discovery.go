package taskrunner

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau"
)

// A new topic that matches a pattern must hold the watermark back, or its first records would be
// late. Only a list of all topics reveals it, which is too costly to request all the time. The
// poller therefore lists the topics when a watermark that depends on a pattern is about to advance,
// and otherwise once per metadataRefreshInterval. That watermark stands still unless the list is at
// most a second (partitionCountInterval) old and the snapshot, which is the result of the poll, has
// all its matching topics.

// listedTopicsPerSecond limits the load on a cluster with many topics. The list is requested less often
// there, and the watermark advances in larger steps.
const listedTopicsPerSecond = 500

// maxListTimeout limits the wait for a list of all topics. The first wait is
// optionalRequestTimeout.
const maxListTimeout = 30 * time.Second

// adoptionWarningAge is how long a new topic may hold a watermark before that is logged.
const adoptionWarningAge = 30 * time.Second

// patternDiscovery is the poller's knowledge of the topics that match a pattern.
type patternDiscovery struct {
	listedAt    time.Time // when the topics were last listed
	nextListAt  time.Time
	listTimeout time.Duration // doubles whenever a list takes longer
	loggedError bool          // since the last list
	newTopics   []string      // matching topics of that list that no snapshot has had yet
	warnAt      time.Time     // when newTopics is logged; zero while it is empty
}

// holdWatermarksForNewTopics keeps the watermarks that depend on a pattern from advancing beyond
// those of previous, if next may lack a matching topic. previous is nil for the first poll.
func (pp *progressPoller) holdWatermarksForNewTopics(ctx context.Context, previous, next *progressSnapshot) {
	// A Flow stands for one source. Sources whose records meet downstream share a watermark, and
	// have the same Flow.Group.
	sources := next.sourcesThatMeetPatterns()
	if len(sources) == 0 {
		return
	}
	if previous == nil {
		previous = &progressSnapshot{}
	}
	d := &pp.discovery
	isLive := !pp.instance.config.Bounded // a bounded run does not wait for input that appears after its start
	advances := func(f *Flow) bool {
		return next.sourceWatermarks[f].watermark > previous.sourceWatermarks[f].watermark
	}
	needsList := isLive && (slices.ContainsFunc(sources, advances) || len(d.newTopics) > 0)
	isListOld := next.at.Sub(d.listedAt) >= metadataRefreshInterval
	if (needsList || isListOld) && !next.at.Before(d.nextListAt) {
		pp.listTopics(ctx, next.at)
	}
	if pp.hasAllMatchingTopics(next) || !isLive {
		return
	}
	for _, f := range sources {
		ofSource := next.sourceWatermarks[f]
		ofSource.watermark = min(ofSource.watermark, previous.sourceWatermarks[f].watermark)
		next.sourceWatermarks[f] = ofSource

		// Config.AdvanceWhenIdle must not move the watermark of the sources either.
		// wallClockAdvance is the amount that it has added.
		group := next.sourceGroups[f.Group]
		group.wallClockAdvance = min(group.wallClockAdvance, previous.sourceGroups[f.Group].wallClockAdvance)
		group.mayLackTopics = true
		next.sourceGroups[f.Group] = group
	}
}

// sourcesThatMeetPatterns returns the pattern sources, and those whose records meet theirs downstream.
func (s *progressSnapshot) sourcesThatMeetPatterns() (flows []*Flow) {
	var groups []int
	for _, source := range s.sources {
		if source.Pattern != nil {
			groups = append(groups, source.Flow.Group)
		}
	}
	hasPattern := func(group int) bool { return slices.Contains(groups, group) }
	for _, source := range s.sources {
		if source.Flow.followsAny(hasPattern) {
			flows = append(flows, source.Flow)
		}
	}
	return flows
}

// hasAllMatchingTopics reports whether s has the matching topics of a recent list. If it lacks one,
// the consumer group is asked to assign that topic.
func (pp *progressPoller) hasAllMatchingTopics(s *progressSnapshot) bool {
	i := pp.instance
	d := &pp.discovery
	d.newTopics = slices.DeleteFunc(d.newTopics, func(topic string) bool {
		_, isTracked := s.partitions[moldau.TopicPartition{Topic: topic}]
		return isTracked || i.ignoresMatchingTopic(topic)
	})
	if len(d.newTopics) == 0 {
		d.warnAt = time.Time{}
		return s.at.Sub(d.listedAt) < partitionCountInterval
	}
	i.group.RequestRefresh()
	if d.warnAt.IsZero() {
		d.warnAt = s.at.Add(adoptionWarningAge)
	} else if !s.at.Before(d.warnAt) {
		d.warnAt = s.at.Add(10 * adoptionWarningAge)
		cause := errors.New("the instance cannot get their partition counts, or cannot join its group")
		i.log("the watermark of a pattern source waits for new topics", cause, "topics", d.newTopics)
	}
	return false
}

// listTopics updates pp.discovery from a list of all topics. at is the time of the poll.
func (pp *progressPoller) listTopics(ctx context.Context, at time.Time) {
	i := pp.instance
	d := &pp.discovery
	d.listTimeout = max(d.listTimeout, optionalRequestTimeout)
	limited, cancel := context.WithTimeout(ctx, d.listTimeout)
	defer cancel()
	begun := i.now()
	topics, err := i.cluster.Topics(limited)
	took := i.now().Sub(begun)

	// No poll runs during the request, so slow lists get at most a fifth of the time.
	interval := max(partitionCountInterval, time.Duration(len(topics))*time.Second/listedTopicsPerSecond)
	d.nextListAt = at.Add(max(min(interval, metadataRefreshInterval), 5*took))
	if err != nil {
		if errors.Is(err, context.DeadlineExceeded) || limited.Err() != nil {
			d.listTimeout = min(2*d.listTimeout, maxListTimeout)
		}
		if ctx.Err() == nil && !d.loggedError {
			d.loggedError = true
			i.log("cannot list the topics; the watermark of a pattern source waits until they are known", err)
		}
		return
	}
	d.listedAt = at
	d.loggedError = false
	d.newTopics = slices.Sorted(maps.Keys(i.matchPatterns(topics)))
	i.mu.Lock()
	defer i.mu.Unlock()
	// The group goroutine starts to read the new ones among these. It gets a copy, because the
	// poller removes topics from d.newTopics.
	i.mu.patternTopics = slices.Clone(d.newTopics)
}
