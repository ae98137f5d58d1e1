package taskrunner

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/ident"
)

// A request for a deleted topic fails with the same retriable codes as one for a topic that the
// broker has not heard of yet. Only repeated lookups, which go to different brokers, tell them apart.
const (
	topicCheckInterval   = 5 * time.Second
	topicRecheckInterval = 400 * time.Millisecond // while a topic may have been deleted
	topicLookups         = 8                      // consecutive lookups that must find the topic gone
)

// topicWatch stops the instance when a topic that it needs has been deleted. Requests for that topic
// would otherwise be retried forever.
type topicWatch struct {
	instance *Instance
	wake     env.Signal

	mu struct {
		sync.Mutex
		topics map[string]*watchedTopic
	}
}

type watchedTopic struct {
	// isRequired is false for a topic that a pattern matches, that a sink has chosen for a single
	// record, or that has the copies of the offsets. Its deletion matters only to the requests that use it.
	isRequired bool
	id         ident.TopicID // of an internal topic; others may be recreated
	misses     int           // consecutive lookups that have found a problem
	problem    string        // what the last lookup has found, such as "was deleted", or ""
}

func (w *topicWatch) init(i *Instance) {
	w.instance = i
	w.wake = env.NewSignal()
	w.mu.topics = make(map[string]*watchedTopic)
}

// run returns an error once a required topic is gone, and nil when ctx is done.
func (w *topicWatch) run(ctx context.Context) error {
	w.addRequiredTopics()
	timer := time.NewTimer(topicCheckInterval)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		case <-w.wake:
		}
		if err := w.lookUp(ctx); err != nil {
			return err
		}
		// However often wake is signaled, lookups are at least this far apart.
		if sleep(ctx, topicRecheckInterval) != nil {
			return nil
		}
		timer.Reset(topicCheckInterval)
	}
}

func (w *topicWatch) addRequiredTopics() {
	i := w.instance
	required := make(map[string]*watchedTopic)
	for _, g := range i.plan.Globals {
		required[g.Topic] = &watchedTopic{isRequired: true}
	}
	for _, sub := range i.plan.Subs {
		for _, sink := range sub.Sinks {
			required[sink] = &watchedTopic{isRequired: true}
		}
		for _, source := range sub.Sources {
			if !source.Internal && source.Pattern == nil {
				required[source.Topic] = &watchedTopic{isRequired: true}
			}
		}
	}
	for name := range i.wantedConfigs() { // the internal topics
		required[name] = &watchedTopic{isRequired: true, id: i.cluster.TopicID(name)}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.Copy(w.mu.topics, required)
}

// lookUp fetches the metadata of the watched topics once.
func (w *topicWatch) lookUp(ctx context.Context) error {
	w.mu.Lock()
	watched := maps.Clone(w.mu.topics)
	w.mu.Unlock()
	names := slices.Sorted(maps.Keys(watched))
	if len(names) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, optionalRequestTimeout)
	defer cancel()
	counts, err := w.instance.cluster.Partitions(ctx, names)
	if err != nil {
		return nil // the next lookup tries again
	}
	for _, name := range names {
		t := watched[name]
		isGone := w.record(name, w.findProblem(name, t.id, counts[name]))
		if isGone && t.isRequired {
			return w.deletionError(name, t.problem)
		}
	}
	return nil
}

// findProblem returns "" if a topic that now has n partitions is usable.
func (w *topicWatch) findProblem(topic string, id ident.TopicID, n int32) string {
	known, _ := w.instance.cachedPartitionCount(topic)
	switch {
	case n == 0:
		return "was deleted"
	case n < known:
		return fmt.Sprintf("was deleted and recreated with %d partitions instead of %d", n, known)
	case id != (ident.TopicID{}) && id != w.instance.cluster.TopicID(topic):
		return "was deleted and recreated"
	}
	return ""
}

// record stores the result of a lookup, and reports whether the topic is now known to be gone. A
// topic that is not required is watched until it is usable again, so that check can report its
// deletion to any later request.
func (w *topicWatch) record(topic, problem string) (isGone bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	t := w.mu.topics[topic]
	t.problem = problem
	if problem == "" {
		t.misses = 0
		if !t.isRequired {
			delete(w.mu.topics, topic)
		}
		return false
	}
	t.misses++
	if t.misses < topicLookups {
		w.wake.Notify()
	}
	return t.misses >= topicLookups
}

// check is called when a request for a topic has failed. It returns an error if the topic is known to
// be gone, and otherwise has it looked up soon.
func (w *topicWatch) check(topic string) error {
	w.mu.Lock()
	if w.mu.topics[topic] == nil {
		w.mu.topics[topic] = &watchedTopic{}
	}
	t := *w.mu.topics[topic]
	w.mu.Unlock()
	if t.misses < topicLookups {
		w.wake.Notify()
		return nil
	}
	if !t.isRequired && len(w.instance.matchPatterns([]string{topic})) > 0 {
		// A rebalance removes the topic from the tasks' inputs.
		w.instance.group.RequestRefresh()
		return deletedTopicError{fmt.Errorf("%w: %s", errPatternTopicDeleted, topic)}
	}
	return w.deletionError(topic, t.problem)
}

// errPatternTopicDeleted dooms a transaction with offsets of that topic. Its tasks continue without
// it.
var errPatternTopicDeleted = errors.New("a topic that matches a pattern was deleted")

func (w *topicWatch) deletionError(topic, problem string) error {
	i := w.instance
	remedy := fmt.Sprintf("Make sure that it exists, for example with `moldau topic undelete %s` or "+
		"`moldau topic create %[1]s`, and start the application again", humanize.ShellWord(topic))
	isOfTopic := func(p moldau.TopicPartition) bool { return p.Topic == topic }
	switch {
	case slices.ContainsFunc(i.changelogs(i.allTasks()), isOfTopic):
		remedy = fmt.Sprintf("Restore it with `moldau topic undelete %s`. Or keep the state directories and start "+
			"the instances again, which refills the changelog from them", humanize.ShellWord(topic))
	case i.isInternal(topic):
		remedy = fmt.Sprintf("Stop all instances, and restore it with `moldau topic undelete %s`. If that is no "+
			"longer possible, process the input again with `moldau streams reset %s`", humanize.ShellWord(topic),
			humanize.ShellWord(i.config.Application))
	}
	err := fmt.Errorf("topic %s %s while the application was running. %s", topic, problem, remedy)
	return deletedTopicError{err}
}

type deletedTopicError struct{ error }

func (e deletedTopicError) Unwrap() error { return e.error }

// Permanent tells cluster.IsRetriable that another attempt does not help.
func (deletedTopicError) Permanent() {}
