package mirror

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

const (
	// quietPeriod is how long the source's end offsets must stand still before a promotion.
	quietPeriod = time.Second
	// catchUpTimeout limits the wait for the last records. The operator's command then tries again.
	catchUpTimeout = 2 * time.Second
	// settleTimeout limits the wait for the leaders after a change of state.
	settleTimeout = 15 * time.Second
)

// promotion is one attempt to make a mirror's topics writable without losing or repeating anything
// of the source cluster. The topics go from the state mirroring through promoting, in which nothing
// is appended, to promoted.
type promotion struct {
	*task
	command  mirrorctl.Command
	selected []*metadata.Topic
}

// promote makes topics writable, or returns the obstacles and leaves them mirroring.
//
// The source cannot be locked, so it is read before and after the copying ends. A write after the last
// reading cannot be prevented, but watchSource reports it.
func (t *task) promote(ctx context.Context, command mirrorctl.Command) error {
	// First deal with topics that an earlier attempt has left in the state promoting.
	if err := t.finishInterrupted(ctx); err != nil {
		return err
	}
	p := promotion{task: t, command: command}
	firstEnds, err := p.prepare(ctx)
	if err != nil || len(p.selected) == 0 {
		return err
	}
	if err := t.setState(ctx, p.selected, staterecord.Promoting); err != nil {
		return err
	}
	if err := p.complete(ctx, firstEnds); err != nil {
		return errors.Join(err, t.finishInterrupted(ctx))
	}
	t.logger.Info("promoted topics", "topics", len(p.selected))
	if source, err := t.connect(ctx); err == nil { // otherwise the next sync looks again
		// The promotion has succeeded, and the next sync reports a group that cannot be read.
		groups, _ := t.readSourceGroups(ctx, source.client, false /* requireStable */)
		t.watchSource(ctx, source, groups)
	}
	return nil
}

// prepare selects the topics, and returns the source's log end offsets once they have stopped
// moving and the copies have reached them.
func (p *promotion) prepare(ctx context.Context) (mirrortask.Ends, error) {
	source, err := p.updateTopics(ctx)
	if err != nil {
		return nil, err
	}
	candidates, err := p.selectTopics(p.command.Topics, staterecord.Mirroring)
	if err != nil || len(candidates) == 0 {
		return nil, err
	}
	// Unless the operator accepts that, refuse if the source's ACLs may hide topics or groups.
	// A hidden topic would be left out like a deleted one.
	if !p.command.VisibleOnly {
		if err := source.checkHidden(ctx, p.topics); err != nil {
			return nil, err
		}
	}
	p.selected, err = p.selectAttached(source, candidates)
	if err != nil || len(p.selected) == 0 {
		return nil, err
	}
	if err := p.requireSchemas(ctx, source); err != nil {
		return nil, err
	}
	firstEnds, err := source.logEnds(ctx, p.selected)
	if err != nil {
		return nil, err
	}
	if err := env.Sleep(ctx, p.opt.Env.Clock, quietPeriod); err != nil {
		return nil, err
	}
	reading, err := p.readAtRest(ctx, source, firstEnds)
	if err != nil {
		return nil, err
	}
	// A queue is a share group. It gets the group configs that it has in the source.
	if err := p.copyQueueConfigs(ctx, source.client, reading.Groups); err != nil {
		return nil, err
	}
	if err := p.followQueueDeletions(ctx, reading.Groups); err != nil {
		return nil, err
	}
	_, err = p.awaitEnds(ctx, firstEnds, catchUpTimeout)
	return firstEnds, err
}

// selectAttached returns the topics to promote. A detached topic stays read-only, because its records
// are not those that its clients last saw.
func (p *promotion) selectAttached(source *sourceCluster, topics []*metadata.Topic) ([]*metadata.Topic, error) {
	if len(p.command.Topics) == 0 {
		return slices.DeleteFunc(topics, source.isDetached), nil
	}
	for _, topic := range topics {
		reason := source.whyDetached(topic)
		if reason == mirrortask.SourceRecreated {
			return nil, p.recreatedError(topic)
		}
		if reason != "" {
			return nil, invalidf("%s cannot be promoted, because %s; to make the old copy writable, run: "+
				"moldau mirror failover %s %[1]s --allow-inconsistent",
				humanize.ShellWord(topic.Name), mirrortask.DescribeReason(reason), humanize.ShellWord(p.mirror.Name))
		}
	}
	return topics, nil
}

// updateTopics copies new topics, partitions and configs. A problem with another topic does not hold up a
// promotion of named ones.
func (p *promotion) updateTopics(ctx context.Context) (*sourceCluster, error) {
	clear(p.configsReadAt)
	source, err := p.connect(ctx)
	if err != nil {
		return nil, err
	}
	if p.isSuperseded(source) {
		return source, nil
	}
	if len(p.command.Topics) == 0 {
		return source, p.copyTopics(ctx, source)
	}
	var names []string
	for _, name := range p.command.Topics {
		// p.topics is the mirror's topic filter. follows is false for a topic that is no longer
		// copied, such as one that was promoted before.
		if _, ok := source.topics[name]; ok && p.topics.Matches(name) && p.follows(source, name) {
			names = append(names, name)
		}
	}
	return source, p.copyNamedTopics(ctx, source, names)
}

// readAtRest reads the source. It fails if a group of the selected topics has members or also reads
// a topic that stays mirrored, or if the log end offsets differ from firstEnds, an earlier reading.
func (p *promotion) readAtRest(
	ctx context.Context, source *sourceCluster, firstEnds mirrortask.Ends,
) (reading mirrortask.Source, err error) {
	var groupsErr error
	reading.Groups, groupsErr = p.readSourceGroups(ctx, source.client, true /* requireStable */)
	if reading.LogEnds, err = source.logEnds(ctx, p.selected); err != nil {
		return reading, errors.Join(groupsErr, err)
	}
	selected := namesOf(p.selected)
	remaining := slices.DeleteFunc(namesOf(p.attachedTopics(source)), func(name string) bool {
		return slices.Contains(selected, name)
	})
	obstacles := slices.Concat(
		mirrortask.GroupObstacles(reading, remaining),
		mirrortask.GrowthObstacles(firstEnds, reading.LogEnds),
	)
	return reading, errors.Join(joinTexts(obstacles), groupsErr)
}

// awaitEnds waits until the local partitions have committed all records up to ends and have no open
// transaction. It returns their leaders' reports.
func (p *promotion) awaitEnds(
	ctx context.Context, ends mirrortask.Ends, timeout time.Duration,
) (mirrortask.Copies, error) {
	return p.awaitCopies(ctx, timeout, func(copies mirrortask.Copies) []string {
		return mirrortask.CopyObstacles(ends, copies)
	})
}

// complete repeats the checks now that nothing is appended here, copies the groups' offsets, and
// makes the topics writable. firstEnds holds the source's log end offsets from prepare.
func (p *promotion) complete(ctx context.Context, firstEnds mirrortask.Ends) error {
	copies, err := p.awaitEnds(ctx, firstEnds, settleTimeout)
	if err != nil {
		return err
	}
	source, err := p.connect(ctx)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(source.topics)) {
		isNew := p.topics.Matches(name) && p.opt.Image().Topic(name) == nil && p.follows(source, name)
		if isNew && len(p.command.Topics) == 0 {
			return errors.New("the source has just created the topic " + name)
		}
	}
	last, err := p.readAtRest(ctx, source, firstEnds)
	if err != nil {
		return err
	}
	if err := p.requireSchemas(ctx, source); err != nil {
		return err
	}
	// Unlike a periodic copy, finalCopy fails if a group's local members prevent a change.
	if err := p.copyOffsets(ctx, last.Groups, last.LogEnds, finalCopy); err != nil {
		return err
	}
	p.noteQueues(last.Groups)
	moved, err := p.copyQueueStates(ctx, last.Groups, last.LogEnds, copies)
	if err != nil {
		return err
	}
	p.update(func(f *findings) {
		f.movedQueues = slices.Compact(slices.Sorted(slices.Values(slices.Concat(f.movedQueues, moved))))
	})
	if err := p.saveFinalEnds(ctx, p.selected, copies); err != nil {
		return err
	}
	return p.change(ctx, wire.MirrorChange{
		Op:     wire.SetMirrorState,
		Topics: namesOf(p.selected),
		State:  staterecord.Promoted,
		Ends:   p.state.finalEnds, // a mirror in the other direction can continue there
	})
}

// saveFinalEnds remembers where the copied records of the topics end, for watchSource.
func (t *task) saveFinalEnds(ctx context.Context, topics []*metadata.Topic, copies mirrortask.Copies) error {
	changes := map[string][]moldau.Offset{}
	for _, topic := range topics {
		ends := make([]moldau.Offset, len(topic.Partitions))
		for index := range ends {
			ends[index] = copies[moldau.TopicPartition{Topic: topic.Name, Partition: int32(index)}].CopiedEnd
		}
		changes[topic.Name] = ends
	}
	return t.saveEnds(ctx, changes)
}

// watchSource updates the warnings about clients that still use promoted topics in the source. They
// stay as they are if the source's log end offsets cannot be read and there is no new warning.
// There is none about a group that is missing from groups.
func (t *task) watchSource(ctx context.Context, source *sourceCluster, groups map[string]mirrortask.Group) {
	final := mirrortask.Ends{}
	var watched []*metadata.Topic
	for _, topic := range t.topicsIn(staterecord.Promoted) {
		ends, ok := t.state.finalEnds[topic.Name]
		if !ok || !t.topics.Matches(topic.Name) || !source.has(topic) || source.hasCopyOf(topic) {
			continue
		}
		watched = append(watched, topic)
		for index, end := range ends {
			final[moldau.TopicPartition{Topic: topic.Name, Partition: int32(index)}] = end
		}
	}
	logEnds, err := source.logEnds(ctx, watched)
	source.ignoreAbortMarkers(ctx, logEnds, final)
	warnings := mirrortask.LateActivity(mirrortask.Source{LogEnds: logEnds, Groups: groups}, final, t.state.copied)
	if err != nil && len(warnings) == 0 {
		return
	}
	t.logNew("the source has changed after a promotion", t.findings().warnings, warnings)
	t.update(func(f *findings) { f.warnings = warnings })
}
