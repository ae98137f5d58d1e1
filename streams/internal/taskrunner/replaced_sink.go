package taskrunner

import (
	"context"
	"maps"
	"slices"
)

// The name of a sink depends on its inputs and operators, so a deployment of the writer can change it. The new
// sink may have a backlog long before it writes its first header. The writer's offsets name the present sink of
// each topic, which therefore takes the place of the old one.

// outputSinks has the sinks of an application, by the hashes of their topics.
type outputSinks map[string]upstreamSink

// successorOf returns the sink that now writes a topic instead of the given one, which may still write others.
func (o upstreamOffsets) successorOf(sink upstreamSink, topic string) (_ upstreamSink, isReplaced bool) {
	if present, isNamed := o.outputs[topicHash(topic)]; isNamed {
		return present, present != sink
	}
	dynamic, choosesTopics := o.outputs[topicHash(dynamicTopics)]
	mayBeReplaced := choosesTopics && dynamic != sink
	return dynamic, mayBeReplaced && len(o.inputsOf(sink)) == 0
}

// noteSuccessor makes a followed sink pending if another one has replaced it in a topic. That ends when the
// readers of the topic have committed the successor.
func (u *upstreamPoll) noteSuccessor(ctx context.Context, sink upstreamSink, topic string) {
	successor, isReplaced := u.offsetsOf(ctx, sink.application).successorOf(sink, topic)
	if !isReplaced {
		return
	}
	progress, isFollowed := u.sinks[sink.String()]
	if !isFollowed { // an earlier version has spelled its name differently
		return
	}
	if progress.successors == nil {
		progress.successors = make(map[string]upstreamSink)
	}
	progress.successors[topic] = successor
	progress.pending = true
	u.sinks[sink.String()] = progress
}

// addSuccessors adds the sinks that have replaced some of the writers, without waiting for the next search.
func (u *upstreamPoll) addSuccessors(ctx context.Context, writers map[string]topicWriters) {
	for topic, ofTopic := range writers {
		for sink := range maps.Clone(ofTopic.sinks) {
			successor, isReplaced := u.offsetsOf(ctx, sink.application).successorOf(sink, topic)
			if isReplaced {
				ofTopic.addInactive(successor)
			}
		}
	}
}

// replaceSinks makes the successors of replaced sinks producers of p, at the same time. The task must have
// processed p up to its end offset in s.
func (t *Task) replaceSinks(p *inputPartition, s *progressSnapshot) {
	c := &p.clock
	for _, old := range slices.Clone(c.producers) {
		sink, isReplaced := s.upstream[old.name].successors[p.queue.Topic]
		if !isReplaced {
			continue
		}
		c.producers = slices.DeleteFunc(c.producers, func(other *producerTime) bool { return other == old })
		// The last batch of old may have counted for the ordinary producers. While they are current,
		// forgetQuietProducers keeps their time, which the successor may never advance.
		if old.mayChangeTimestamps && c.current == c.findProducer(ordinaryProducers) {
			c.current = nil
		}
		t.commitNeeded = true
		if c.findProducer(sink.String()) == nil {
			p.sinkProducer(sink, t.worker.now).confirmed = old.confirmed
		}
	}
}

// searchForReplacements makes a topic wait for a new search when the group of one of its writers is
// deleted. The application that replaces it may have started after the last search.
func (u *upstreamPoll) searchForReplacements(writers map[string]topicWriters) {
	retired := make(map[string]bool)
	for topic, ofTopic := range writers {
		for sink := range ofTopic.sinks {
			if !u.offsets[sink.application].isEmpty {
				continue
			}
			retired[sink.application] = true
			if u.latest.Load() == nil || u.retired[sink.application] { // a search has covered the deletion
				continue
			}
			delete(u.search.topics, topic)
			ofTopic.awaitsSearch = true
			writers[topic] = ofTopic
		}
	}
	u.retired = retired
}
