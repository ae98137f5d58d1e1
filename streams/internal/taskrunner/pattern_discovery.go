package taskrunner

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau"
)

// A new topic that matches a pattern must hold the watermark back, or its first records would be late.
// Only a list of all topics reveals it, which is too costly to request all the time. The poller
// therefore lists the topics only when a watermark that depends on a pattern is about to advance. That
// watermark stands still unless the list is at most countInterval old and the snapshot, which is the
// result of the poll, has all its matching topics.

// listedTopicsPerSecond limits the load on a cluster with many topics. The list is requested less often
// there, and the watermark advances in larger steps.
const listedTopicsPerSecond = 500

// patternDiscovery is the poller's knowledge of the topics that match a pattern.
type patternDiscovery struct {
	listedAt    time.Time // when the topics were last listed
	nextListAt  time.Time
	newTopics   []string // matching topics of that list that no snapshot has had yet
	loggedError bool
}

// holdForNewTopics keeps the watermarks that depend on a pattern from advancing beyond those of
// previous, if next may lack a matching topic. previous is nil for the first poll.
func (pp *progressPoller) holdForNewTopics(ctx context.Context, previous, next *progressSnapshot) {
	sources := next.sourcesThatMeetPatterns()
	if len(sources) == 0 || pp.instance.config.Bounded { // a bounded run reads only what existed at its start
		return
	}
	if previous == nil {
		previous = &progressSnapshot{}
	}
	advances := func(f *Flow) bool { return next.origins[f].watermark > previous.origins[f].watermark }
	needsList := slices.ContainsFunc(sources, advances) || len(pp.discovery.newTopics) > 0
	if needsList && !next.at.Before(pp.discovery.nextListAt) {
		pp.listTopics(ctx, next.at)
	}
	if pp.hasAllMatchingTopics(next) {
		return
	}
	for _, f := range sources {
		origin := next.origins[f]
		origin.watermark = min(origin.watermark, previous.origins[f].watermark)
		next.origins[f] = origin

		group := next.groups[f.Group]
		group.wallClockAdvance = min(group.wallClockAdvance, previous.groups[f.Group].wallClockAdvance)
		group.mayLackTopics = true
		next.groups[f.Group] = group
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
	for _, source := range s.sources {
		if slices.Contains(groups, source.Flow.Group) {
			flows = append(flows, source.Flow)
		}
	}
	return flows
}

// hasAllMatchingTopics reports whether s has the matching topics of a recent list. If it lacks one, the
// group is asked to assign that topic.
func (pp *progressPoller) hasAllMatchingTopics(s *progressSnapshot) bool {
	i := pp.instance
	d := &pp.discovery
	d.newTopics = slices.DeleteFunc(d.newTopics, func(topic string) bool {
		_, isTracked := s.partitions[moldau.TopicPartition{Topic: topic}]
		return isTracked || i.ignoresMatchingTopic(topic)
	})
	if len(d.newTopics) > 0 {
		i.group.RequestRefresh()
		return false
	}
	return s.at.Sub(d.listedAt) < countInterval
}

// listTopics updates pp.discovery from a list of all topics.
func (pp *progressPoller) listTopics(ctx context.Context, now time.Time) {
	i := pp.instance
	d := &pp.discovery
	limited, cancel := context.WithTimeout(ctx, advisoryTimeout)
	defer cancel()
	topics, err := i.cluster.Topics(limited)
	interval := time.Duration(len(topics)) * time.Second / listedTopicsPerSecond
	d.nextListAt = now.Add(min(max(interval, countInterval), metadataRefreshInterval))
	if err == nil {
		d.listedAt = now
		d.newTopics = slices.Collect(maps.Keys(i.matchPatterns(topics)))
	} else if ctx.Err() == nil && !d.loggedError {
		d.loggedError = true
		i.log("cannot list the topics; the watermark of a pattern source waits until they are known", err)
	}
}
