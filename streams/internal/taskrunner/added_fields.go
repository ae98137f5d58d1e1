package taskrunner

import (
	"context"
	"fmt"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// FieldFinder returns the first of paths at which the value of a record is not zero, or nil. The paths
// begin inside the value.
type FieldFinder func(r *record.Record, paths [][]string) ([]string, error)

// checkAddedFields returns an error if a record that a table has already read has one of its new fields. It
// reads all of those records if none has, because only that shows that a field is new to the topic too.
func (i *Instance) checkAddedFields(
	ctx context.Context, table InputTable, added fieldPaths, offsets []committedOffset,
) error {
	var paths [][]string
	for _, path := range added {
		if path[0] == "value" {
			paths = append(paths, path[1:])
		}
	}
	if len(paths) == 0 || table.NewFieldFinder == nil {
		return nil
	}
	i.log("searching the topic of a table for its new fields", nil, "topic", table.Topic, "fields", added.String())
	s := fieldSearch{cluster: i.cluster, find: table.NewFieldFinder(), paths: paths}
	for _, o := range offsets {
		if o.Topic != table.Topic {
			continue
		}
		s.next = cluster.At(o.TopicPartition, 0)
		for s.next.Offset < o.Offset && s.found == nil {
			if err := i.retry(ctx, func() error { return s.step(ctx, o.Offset) }); err != nil {
				return err
			}
		}
		if s.found != nil {
			return fmt.Errorf("the table of topic %s has gained the field %v, which its stored rows lack although "+
				"the record at offset %d of %v has it. To fill it in, %s. To leave it empty until each row's next "+
				"update, stop all instances and run `moldau streams accept %s --fields`",
				table.Topic, fieldPaths{s.found}, s.next.Offset, o.TopicPartition, i.reloadRemedy(table),
				humanize.ShellWord(i.config.Application))
		}
	}
	return nil
}

// fieldSearch reads a partition until it finds a record with one of some fields.
type fieldSearch struct {
	cluster cluster.Cluster
	find    FieldFinder
	paths   [][]string
	codecs  record.Codecs

	next  cluster.Position // stays at the record that has the field
	found []string
}

// step searches one fetch, up to the offset end.
func (s *fieldSearch) step(ctx context.Context, end moldau.Offset) error {
	id := s.next.TopicPartition
	fetched, err := s.cluster.Fetch(ctx, []cluster.Position{s.next}, 0 /* wait */)
	if err != nil {
		return err
	}
	if len(fetched) == 0 {
		return cluster.ErrorFor(errcode.LeaderNotAvailable, "read %v", id)
	}
	f := &fetched[0]
	if f.Code == errcode.OffsetOutOfRange {
		return s.skipToLogStart(ctx, end)
	}
	if err := cluster.ErrorFor(f.Code, "read %v", id); err != nil {
		return err
	}
	batches, next, err := f.CommittedBatches(s.next)
	if err != nil {
		return err
	}
	for _, b := range batches {
		if err := s.searchBatch(b, end); err != nil || s.found != nil {
			return err
		}
	}
	if next.Offset == s.next.Offset && f.LastStable > next.Offset { // the broker has throttled the fetch
		return cluster.ErrorFor(errcode.OffsetNotAvailable, "read %v", id)
	}
	if next.Offset == s.next.Offset { // the log is shorter than it was
		next.Offset = end
	}
	s.next.Offset = next.Offset
	return nil
}

func (s *fieldSearch) skipToLogStart(ctx context.Context, end moldau.Offset) error {
	id := s.next.TopicPartition
	starts, err := s.cluster.LogStarts(ctx, []moldau.TopicPartition{id})
	if err != nil {
		return err
	}
	if starts[id] > s.next.Offset {
		s.next.Offset = starts[id]
	} else {
		s.next.Offset = end // the task's own fetch deals with the loss
	}
	return nil
}

// searchBatch passes over the records that cannot be decoded, which the table has not stored either.
func (s *fieldSearch) searchBatch(b record.Batch, end moldau.Offset) error {
	for r, err := range b.Records(&s.codecs) {
		if err != nil || r.Offset >= end {
			return nil
		}
		if r.Value == nil {
			continue
		}
		err := Try(func() (err error) {
			s.found, err = s.find(&r, s.paths)
			return err
		})
		if isTemporary(err) {
			return err
		}
		if s.found != nil {
			s.found = slices.Insert(slices.Clone(s.found), 0, "value")
			s.next.Offset = r.Offset
			return nil
		}
	}
	return nil
}
