package taskrunner

import (
	"context"
	"fmt"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/store"
)

// The store of an InputTable has only the fields of its Go type. A new field is therefore empty in the
// existing rows, even if their records have it, until the topic is read again.

// inputTableOf returns the table whose values a store or a repartition topic has.
func (p *Plan) inputTableOf(subject string) (_ InputTable, ok bool) {
	isSubject := func(topic string) bool { return repartitionSubject(topic) == subject }
	for _, table := range p.InputTables {
		if subject == storeSubject(table.Store) || slices.ContainsFunc(table.Repartitions, isSubject) {
			return table, true
		}
	}
	return InputTable{}, false
}

// findRewoundTables returns the topics of tables that a tool has set to their start. It ignores the
// partitions that a task has committed since.
func (i *Instance) findRewoundTables(ctx context.Context, offsets []committedOffset) (topics []string, _ error) {
	for _, table := range i.plan.InputTables {
		moved := make(map[moldau.TopicPartition]moldau.Offset)
		for _, o := range offsets {
			_, isOfTask := o.entries[offsetmeta.MarkerEntry]
			if o.Topic == table.Topic && !isOfTask {
				moved[o.TopicPartition] = o.Offset
			}
		}
		if len(moved) == 0 {
			continue
		}
		bounds, err := i.boundsOfTopics(ctx, []string{table.Topic})
		if err != nil {
			return nil, err
		}
		skipsRecords := func(b cluster.Bounds) bool { return moved[b.TopicPartition] > b.LogStart }
		if !slices.ContainsFunc(bounds, skipsRecords) {
			topics = append(topics, table.Topic)
		}
	}
	return topics, nil
}

func (i *Instance) replacedFieldsError(table InputTable, vanished, appeared fieldPaths) error {
	return fmt.Errorf("the table of topic %s has lost %v and gained %v, which its stored rows lack. "+
		"If the topic's earlier records have the new fields, %s. If they do not, stop all instances and run "+
		"`moldau streams accept %s --fields`. If a field was only renamed in Go, give it the tag %s",
		table.Topic, vanished, appeared, i.reloadRemedy(table), humanize.ShellWord(i.config.Application),
		vanished.tags())
}

// reloadRemedy says how to read the topic of a table again.
func (i *Instance) reloadRemedy(table InputTable) string {
	if !table.CanReload {
		return store.ReloadTableRemedy
	}
	return fmt.Sprintf("load the table again, which also repeats the output of those records: stop all instances, "+
		"and run `moldau group seek %[1]s --topic %[2]s --to start` and `moldau streams accept %[1]s`",
		humanize.ShellWord(i.config.Application), humanize.ShellWord(table.Topic))
}
