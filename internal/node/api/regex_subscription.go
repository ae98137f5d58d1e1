package api

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// regexRejectedBackoff is the pause before a regex is resolved again after the coordinator's log
// rejected the result, for example because the list of topics exceeds max.message.bytes.
const regexRejectedBackoff = 10 * time.Second

// regexResolutions tracks the regex subscriptions that are being resolved in the background. There
// is at most one resolution per group and expression, so their number is bounded by the number of
// group members.
type regexResolutions struct {
	stop     chan struct{}
	stopOnce sync.Once
	running  sync.WaitGroup
	mu       struct {
		sync.Mutex
		pending map[regexSubscription]bool
	}
}

type regexSubscription struct{ group, expression string }

func newRegexResolutions() *regexResolutions {
	r := &regexResolutions{stop: make(chan struct{})}
	r.mu.pending = map[regexSubscription]bool{}
	return r
}

// ResolveRegex carries out an effect of the group coordinator: it matches an expression against the
// topics in the background and passes the result to the group. It does not block, and does nothing
// if the same resolution is already running. A failed resolution is not retried here, because the
// group requests it again with the next heartbeat.
func (h *Handlers) ResolveRegex(stale *group.StaleRegex) {
	r := h.resolutions
	key := regexSubscription{stale.Group, stale.Expression}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.pending[key] {
		return
	}
	r.mu.pending[key] = true
	h.Env.Spawn(&r.running, "regex resolution", func() { // ends with StopRegexResolutions at the latest
		h.resolveRegex(stale)
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.mu.pending, key)
	})
}

// StopRegexResolutions cancels the background resolutions and waits for their current time slices.
// The group coordinator must be stopped first. It may be called more than once.
func (h *Handlers) StopRegexResolutions() {
	h.resolutions.stopOnce.Do(func() { close(h.resolutions.stop) })
	h.resolutions.running.Wait()
}

// PendingRegexResolutions returns the number of background resolutions, running or waiting.
func (h *Handlers) PendingRegexResolutions() int {
	h.resolutions.mu.Lock()
	defer h.resolutions.mu.Unlock()
	return len(h.resolutions.mu.pending)
}

func (h *Handlers) resolveRegex(stale *group.StaleRegex) {
	m := h.newTopicMatch(stale.Expression, stale.CanDescribe)
	result, err := h.matchTopics(m, h.resolutions.stop)
	for err == nil && result == nil {
		subscribed, _ := h.awaitGroup(stale.Group, func(g *group.Groups, _ time.Time, ticket rsm.Ticket) group.Output {
			return g.HasRegexSubscriber(ticket, stale.Group, stale.Expression)
		})
		if !subscribed {
			return
		}
		result, err = h.matchTopics(m, h.resolutions.stop)
	}
	if err != nil {
		return
	}
	if result.Err != nil {
		h.Logger.Warn("cannot compile a stored regex subscription; it matches no new topics",
			"group", stale.Group, "error", result.Err)
	}
	_, err = h.awaitGroup(stale.Group, func(g *group.Groups, now time.Time, ticket rsm.Ticket) group.Output {
		return g.UpdateRegex(now, ticket, stale.Group, result)
	})
	if _, rejected := errors.AsType[*coordinator.AppendError](err); rejected {
		h.Logger.Warn("cannot store the topics of a regex subscription; retrying", "group", stale.Group, "error", err)
		waitOrStop(h.Env.Clock, regexRejectedBackoff, h.resolutions.stop)
	}
}

// topicMatch matches an expression against the topics of one metadata image.
type topicMatch struct {
	*regexMatch
	metadataOffset moldau.Offset
	canDescribe    func(topic string) bool
}

func (h *Handlers) newTopicMatch(expression string, canDescribe func(topic string) bool) topicMatch {
	im := h.Metadata.Image()
	names := make([]string, 0, im.TopicCount())
	for t := range im.Topics() {
		names = append(names, t.Name)
	}
	return topicMatch{newRegexMatch(expression, names), im.Offset(), canDescribe}
}

// matchTopics runs one time slice of m. The result is nil if m needs more slices. The only error is
// errRegexCanceled; an invalid expression is a result.
func (h *Handlers) matchTopics(m topicMatch, cancel <-chan struct{}) (*group.RegexResult, error) {
	err := h.regexes.runSlice(m.regexMatch, cancel)
	switch {
	case errors.Is(err, errRegexCanceled):
		return nil, err
	case err == nil && !m.isComplete():
		return nil, nil
	}
	topics := slices.DeleteFunc(m.matched, func(topic string) bool { return !m.canDescribe(topic) })
	return &group.RegexResult{Expression: m.expression, Topics: topics, AsOf: m.metadataOffset, Err: err}, nil
}

// awaitGroup runs a command that replies with a bool, and waits for the reply.
func (h *Handlers) awaitGroup(id string, command groupCommand) (reply bool, err error) {
	index, code := h.coordinatorPartition(ident.OffsetsTopic, id)
	if code != errcode.None {
		return false, coordinator.ErrNotCoordinator
	}
	done := make(chan struct{})
	h.submitToGroupPartition(index, coordinator.Writes, command, func(response any, failure error) {
		reply, _ = response.(bool)
		err = failure
		close(done)
	})
	<-done // the coordinator also replies when it stops
	return reply, err
}

func waitOrStop(clock env.Clock, d time.Duration, stop <-chan struct{}) {
	timer := clock.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C():
	case <-stop:
	}
}
