package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/proto/wire"
)

// A mirror copies topics from another cluster, the source. Its task carries out the operator's
// commands, and runs on the broker that leads the mirrors' state topic. A promotion makes the
// topics writable once they are fully copied, and a failover does so without the source. The task
// runs one operation at a time, with the method operate. An urgent operation interrupts a requested
// one.

// invalidError is a failure that repeating the command does not cure.
type invalidError struct{ error }

func invalidf(format string, args ...any) error { return invalidError{fmt.Errorf(format, args...)} }

var errNoHost = errors.New("no broker runs the mirror's task yet; it runs on the leader of the topic " +
	mirrortask.StateTopic)

// Serve carries out a command. If another broker must do that, it returns that broker and no reply.
// Otherwise it returns ident.NoBroker.
func (m *Manager) Serve(ctx context.Context, c mirrorctl.Command) (mirrorctl.Reply, ident.BrokerID) {
	im := m.opt.Image()
	isCreation := c.Action == mirrorctl.Create
	isListing := c.Action == mirrorctl.Describe && c.Mirror == ""
	switch {
	case isListing && len(slices.Collect(im.Mirrors())) == 0:
		return mirrorctl.Reply{}, ident.NoBroker
	case !isListing && !isCreation && im.Mirror(c.Mirror) == nil:
		return failure(invalidf("there is no mirror %.100q", c.Mirror)), ident.NoBroker
	case isCreation && im.Mirror(c.Mirror) == nil:
		if err := m.create(ctx, c); err != nil {
			return failure(err), ident.NoBroker
		}
	}
	if err := m.createStateTopic(ctx); err != nil {
		return failure(err), ident.NoBroker
	}
	switch other := host(m.opt.Image()); other { // the broker that runs the tasks
	case ident.NoBroker:
		return failure(errNoHost), ident.NoBroker
	case m.opt.Self:
		return m.serveHere(ctx, c), ident.NoBroker
	default:
		return mirrorctl.Reply{}, other
	}
}

// failure returns the reply for err. It is retriable unless the command is invalid or the
// controller has rejected it. abridge shortens a long list of messages.
func failure(err error) mirrorctl.Reply {
	isInvalid := errors.As(err, new(invalidError))
	if result, ok := errors.AsType[*wire.MirrorResult](err); ok {
		transient := []errcode.Code{errcode.RequestTimedOut, errcode.NotController, errcode.FencedLeaderEpoch}
		isInvalid = !slices.Contains(transient, result.Code)
	}
	return mirrorctl.Reply{Error: strings.Join(abridge(messages(err)), "; "), Retriable: !isInvalid}
}

// create checks the source, and adds the mirror to the metadata.
func (m *Manager) create(ctx context.Context, c mirrorctl.Command) error {
	topics, topicsErr := mirrortask.NewFilter(c.TopicPatterns)
	_, groupsErr := mirrortask.NewFilter(c.GroupPatterns)
	if err := errors.Join(config.CheckMirrorName(c.Mirror), topicsErr, groupsErr); err != nil {
		return invalidError{err}
	}
	client, err := m.opt.OpenSource(c.Mirror, clientOptions()...)
	if err != nil {
		return invalidError{err}
	}
	defer client.Close()
	ctx, cancel := env.WithTimeout(ctx, m.opt.Env.Clock, settleTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, client.Close)()
	source, err := describeSource(ctx, client)
	if err != nil { // the address or the credentials may be wrong, so the operator sees this at once
		return invalidError{err}
	}
	if source.id == m.opt.ClusterID {
		return invalidf("the source has the ID of this cluster, %s", source.id)
	}
	im := m.opt.Image()
	taken := slices.DeleteFunc(slices.Sorted(maps.Keys(source.topics)), func(name string) bool {
		return !topics.Matches(name) || im.Topic(name) == nil
	})
	if len(taken) > 0 {
		return invalidf("topics of the source already exist here: %s; delete or exclude them",
			strings.Join(abridge(taken), ", "))
	}
	if err := m.createStateTopic(ctx); err != nil {
		return err
	}
	return m.opt.Change(ctx, &wire.MirrorChange{
		Op:              wire.CreateMirror,
		Mirror:          c.Mirror,
		SourceClusterID: source.id,
		TopicPatterns:   c.TopicPatterns,
		GroupPatterns:   c.GroupPatterns,
	})
}

func (m *Manager) serveHere(ctx context.Context, c mirrorctl.Command) (reply mirrorctl.Reply) {
	tasks := m.tasks()
	for mirror := range m.opt.Image().Mirrors() {
		if c.Mirror != "" && c.Mirror != mirror.Name {
			continue
		}
		t := tasks[mirror.Name]
		switch {
		case t == nil:
			return failure(errNoHost)
		case c.Action != mirrorctl.Describe:
			return t.serve(ctx, c)
		}
		reply.Mirrors = append(reply.Mirrors, t.report(ctx))
	}
	if c.Mirror != "" && len(reply.Mirrors) == 0 { // it has just been deleted, which a retry reports
		return failure(errNoHost)
	}
	return reply
}

// serve carries out a command that changes something.
func (t *task) serve(ctx context.Context, c mirrorctl.Command) mirrorctl.Reply {
	var err error
	switch c.Action {
	case mirrorctl.Create:
		err = t.operate(requested, func(ctx context.Context) error { return t.confirmCreation(ctx, c) })
	case mirrorctl.Promote:
		err = t.operate(requested, func(ctx context.Context) error { return t.promote(ctx, c) })
		if err != nil && !errors.As(err, new(invalidError)) {
			return mirrorctl.Reply{Obstacles: abridge(messages(err))}
		}
	case mirrorctl.Failover:
		return t.serveFailover(ctx, c)
	case mirrorctl.Resume, mirrorctl.Resync:
		err = t.operate(requested, func(ctx context.Context) error { return t.repair(ctx, c) })
	case mirrorctl.Delete:
		return t.serveDelete(ctx, c)
	default:
		err = invalidf("the broker does not know the action %.100q", c.Action)
	}
	if err != nil {
		return failure(err)
	}
	return mirrorctl.Reply{Mirrors: []mirrorctl.Report{t.report(ctx)}}
}

// confirmCreation makes the first copy of the topics, so that they exist when the command returns.
func (t *task) confirmCreation(ctx context.Context, c mirrorctl.Command) error {
	if !slices.Equal(c.TopicPatterns, t.mirror.Topics) || !slices.Equal(c.GroupPatterns, t.mirror.Groups) {
		return invalidf("the mirror %q already exists, with other patterns", c.Mirror)
	}
	t.setProblems(t.sync(ctx))
	return nil
}

// serveFailover replies with the lag from before the failover, which the leaders then forget.
func (t *task) serveFailover(ctx context.Context, c mirrorctl.Command) mirrorctl.Reply {
	before := t.report(ctx)
	if err := t.operate(urgent, func(ctx context.Context) error { return t.failover(ctx, c) }); err != nil {
		return failure(err)
	}
	// The snapshot is the set of offsets to which a consistent failover truncates the topics. Only
	// now does its description say whether the failover has used it, and with success.
	before.Snapshot = t.describeSnapshot()
	im := t.opt.Image()
	for i, described := range before.Topics {
		if topic := im.Topic(described.Name); t.owns(topic) {
			before.Topics[i].State = topic.Mirror.State
		}
	}
	return mirrorctl.Reply{Mirrors: []mirrorctl.Report{before}}
}

// repair resumes the stopped partitions of topics, or resyncs topics: it deletes them and copies
// them from the start.
func (t *task) repair(ctx context.Context, c mirrorctl.Command) error {
	topics, err := t.selectTopics(c.Topics, schema.Mirroring)
	switch {
	case err != nil:
		return err
	case len(topics) < len(slices.Compact(slices.Sorted(slices.Values(c.Topics)))):
		return invalidf("a topic that is promoted, or about to be, cannot be copied again")
	case c.Action == mirrorctl.Resume:
		return t.change(ctx, wire.MirrorChange{Op: wire.ResumeMirrorTopics, Topics: namesOf(topics)})
	case len(c.Topics) == 0:
		return invalidf("a resync needs the names of topics")
	}
	return t.resync(ctx, topics)
}

func (t *task) serveDelete(ctx context.Context, c mirrorctl.Command) mirrorctl.Reply {
	err := t.operate(urgent, func(operation context.Context) error {
		topics := t.topicsIn(schema.Mirroring, schema.Promoting)
		if len(topics) > 0 && !c.DeleteTopics {
			return invalidf("the mirror still copies %s: promote them, fail them over, or add --delete-topics",
				strings.Join(abridge(namesOf(topics)), ", "))
		}
		if err := t.deleteTopics(operation, topics); err != nil {
			return err
		}
		if err := t.clearState(operation); err != nil {
			return err
		}
		return t.change(ctx, wire.MirrorChange{Op: wire.DeleteMirror}) // this ends the task and its context
	})
	if err != nil {
		return failure(err)
	}
	return mirrorctl.Reply{}
}

// selectTopics returns those of the named topics, or of all, that are in one of the states.
func (t *task) selectTopics(names []string, states ...schema.MirrorState) ([]*metadata.Topic, error) {
	for _, name := range names {
		if !t.owns(t.opt.Image().Topic(name)) {
			return nil, invalidf("the mirror %q has no topic %.260q", t.mirror.Name, name)
		}
	}
	return slices.DeleteFunc(t.topicsIn(states...), func(topic *metadata.Topic) bool {
		return len(names) > 0 && !slices.Contains(names, topic.Name)
	}), nil
}
