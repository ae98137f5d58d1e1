package mirror

import (
	"context"
	"fmt"
	"slices"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/schema"
)

// failover makes topics writable with the records and offsets that they have. It never contacts the source.
func (t *task) failover(ctx context.Context, command mirrorctl.Command) error {
	topics, err := t.selectTopics(command.Topics, schema.Mirroring, schema.Promoting)
	if err != nil || len(topics) == 0 {
		return err
	}
	var starting []*metadata.Topic
	for _, topic := range topics {
		if !topic.Mirror.Failover {
			starting = append(starting, topic)
		}
	}
	// The ends are read first, because abort markers take offsets that the source uses for other records.
	copies, err := t.awaitCopies(ctx, settleTimeout, func(copies mirrortask.Copies) (obstacles []string) {
		for _, tp := range partitionsOf(starting) {
			if _, ok := copies[tp]; !ok {
				obstacles = append(obstacles, fmt.Sprintf("%s has no leader here: name the other topics", tp))
			}
		}
		return obstacles
	})
	if err != nil {
		return err
	}
	if err := t.saveFinalEnds(ctx, starting, copies); err != nil {
		return err
	}
	if len(starting) > 0 {
		if err := t.beginFailover(ctx, command, starting, copies); err != nil {
			return err
		}
	}
	return t.finishFailover(ctx, t.failingOver())
}

// failingOver returns the topics whose failover has begun. Those of a consistent one must end it together.
func (t *task) failingOver() []*metadata.Topic {
	isPlanned := func(topic *metadata.Topic) bool { return !topic.Mirror.Failover }
	return slices.DeleteFunc(t.topicsIn(schema.Promoting), isPlanned)
}

// finishFailover waits until the leaders have aborted the open transactions, and makes the topics writable.
func (t *task) finishFailover(ctx context.Context, topics []*metadata.Topic) error {
	if len(topics) == 0 {
		return nil
	}
	copies, err := t.awaitCopies(ctx, settleTimeout, func(copies mirrortask.Copies) (obstacles []string) {
		for _, tp := range partitionsOf(topics) {
			if !copies[tp].Settled {
				obstacles = append(obstacles, fmt.Sprintf("the failover waits for the replicas of %s", tp))
			}
		}
		return obstacles
	})
	if err != nil {
		return err
	}
	if err := t.restoreSnapshot(ctx, topics, copies); err != nil {
		return err
	}
	if err := t.setState(ctx, topics, schema.Promoted); err != nil {
		return err
	}
	t.logger.Warn("failed over topics", "topics", len(topics))
	return nil
}
