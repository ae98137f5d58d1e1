package group

import (
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// The state machine never compiles or matches a regular expression, because that can take seconds.
// It stores the matching topics, and receives them in two ways (G-26):
//  1. A heartbeat that contains an expression usually includes the result (Heartbeat.Regex).
//  2. A heartbeat that finds a result missing or outdated emits a StaleRegex effect. The broker
//     matches in the background and calls UpdateRegex.
//
// Every such heartbeat repeats the effect, so the machine keeps no state about running resolutions
// and needs no recovery after a coordinator load. An unresolved expression matches no topics.

// regexRefreshMin is the minimum time between two resolutions that new topics cause. Kafka's is 10
// seconds.
const regexRefreshMin = time.Second

// StaleRegex is the effect that requests the resolution of a regex subscription.
type StaleRegex struct {
	Group, Expression string
	CanDescribe       func(topic string) bool // of the heartbeat that caused the request
}

// RegexResult is the outcome of matching an expression against the topics of the cluster.
type RegexResult struct {
	Expression string
	Topics     []string      // sorted, and only those that the member may describe
	AsOf       moldau.Offset // of the metadata image that was matched
	Err        error         // why the expression is invalid
}

// UpdateRegex stores the result of a background resolution, and bumps the group epoch if the topics
// changed. The reply is a bool: false if no member subscribes to the expression any more.
func (gs *Groups) UpdateRegex(now time.Time, to rsm.Ticket, id string, r *RegexResult) Output {
	return gs.runOp(gs.getOrNew(id), now, func(op *groupOp) {
		consumers := op.consumerOp()
		subscribed := consumers.working.hasRegexSubscriber(r.Expression)
		if subscribed && !consumers.hasNewerRegex(r) {
			consumers.maybeBumpEpoch(consumers.storeRegex(r))
		}
		op.reply(to, subscribed)
	})
}

// hasNewerRegex reports whether a heartbeat has stored a result for later metadata while r was
// being matched. An offset beyond the current metadata comes from data imported from Apache Kafka,
// and does not count.
func (op *consumerOp) hasNewerRegex(r *RegexResult) bool {
	stored := op.working.regexes[r.Expression]
	return stored != nil && r.AsOf < stored.MetadataOffset && stored.MetadataOffset <= op.cluster.Offset()
}

// HasRegexSubscriber replies with a bool: whether a member of the group subscribes to the
// expression.
func (gs *Groups) HasRegexSubscriber(to rsm.Ticket, id, expression string) Output {
	c := gs.getOrNew(id).consumerGroup()
	return Output{
		After:   noOffset, // the reply waits for no record
		Replies: []rsm.Reply{{To: to, Response: c != nil && c.hasRegexSubscriber(expression)}},
	}
}

func (c *consumerGroup) hasRegexSubscriber(expression string) bool {
	return c.regexUsers[expression] > 0
}

// acceptRegex stores the result that came with a heartbeat, unless the group has a current one. It
// reports whether the matching topics changed.
func (op *consumerOp) acceptRegex(r *RegexResult) (changed bool, rej *rejection) {
	if r == nil {
		return false, nil
	}
	stored := op.working.regexes[r.Expression]
	switch {
	case stored == nil && r.Err != nil:
		return false, rejectf(errcode.InvalidRegularExpression, "%v", r.Err)
	case stored == nil || stored.MetadataOffset < min(r.AsOf, op.cluster.LastTopicCreation()):
		// A stored result is replaced only if it is older than both r and the newest topic.
		return op.storeRegex(r), nil
	}
	return false, nil
}

// storeRegex writes a result and reports whether the matching topics changed. An expression that
// does not compile keeps its topics; it can only come from data imported from Apache Kafka.
func (op *consumerOp) storeRegex(r *RegexResult) (changed bool) {
	var before []string
	if stored := op.working.regexes[r.Expression]; stored != nil {
		before = stored.Topics
	}
	next := &staterecord.RegularExpression{
		Topics:         r.Topics,
		MetadataOffset: r.AsOf,
		ResolvedAt:     moldau.Timestamp(op.now.UnixMilli()),
	}
	if r.Err != nil {
		next.Topics = before
	}
	op.write(staterecord.RegularExpressionKind, r.Expression, next)
	return !slices.Equal(before, next.Topics)
}

// requestStaleRegexes requests the resolution of m's expression if it has no result, and of every
// outdated expression of the group, so that one assignment usually covers a new topic.
func (op *consumerOp) requestStaleRegexes(m *consumer, canDescribe func(string) bool) {
	own := deref(m.Expression)
	if own == "" {
		return
	}
	expressions := slices.Sorted(maps.Keys(op.working.regexes))
	if op.working.regexes[own] == nil {
		expressions = append(expressions, own)
	}
	for _, expression := range expressions {
		if op.isRegexStale(expression) {
			op.out.Effects = append(op.out.Effects, &StaleRegex{op.id, expression, canDescribe})
		}
	}
}

// isRegexStale reports whether an expression has no result, or one that predates a topic. Results
// also expire after a while, because permissions can change. A result imported from Apache Kafka,
// whose metadata offset is from that cluster, may be replaced only then.
func (op *consumerOp) isRegexStale(expression string) bool {
	e := op.working.regexes[expression]
	if e == nil {
		return expression != ""
	}
	resolvedAt := time.UnixMilli(int64(e.ResolvedAt))
	predatesTopic := e.MetadataOffset < op.cluster.LastTopicCreation()
	mayRefresh := !op.now.Before(resolvedAt.Add(regexRefreshMin))
	hasExpired := !op.now.Before(resolvedAt.Add(op.cfg.Consumers.RegexRefreshInterval))
	return (predatesTopic && mayRefresh) || hasExpired
}
