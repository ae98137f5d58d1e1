package mirror

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// statusTimeout limits the wait for a broker's partitions.
const statusTimeout = 3 * time.Second

// readCopies asks all brokers for the status of the mirror's partitions, which are copies of those
// in the source cluster. It omits a partition unless its leader responds in the current leader
// epoch.
func (t *task) readCopies(ctx context.Context) mirrortask.Copies {
	ctx, cancel := env.WithTimeout(ctx, t.opt.Env.Clock, statusTimeout)
	defer cancel()
	im := t.opt.Image()
	brokers := slices.Collect(im.Brokers())
	reports := make([][]wire.MirrorPartitionStatus, len(brokers))
	var requests sync.WaitGroup
	for i, broker := range brokers {
		if !broker.Fenced {
			t.opt.Env.Spawn(&requests, "mirror status", func() {
				reports[i], _ = t.readBroker(ctx, broker.ID) // the callers report the partitions that are missing
			})
		}
	}
	requests.Wait()
	copies := mirrortask.Copies{}
	for _, status := range slices.Concat(reports...) {
		tp := moldau.TopicPartition{Topic: status.Topic, Partition: status.Partition}
		if p := im.Partition(tp); p != nil && p.LeaderEpoch == status.LeaderEpoch {
			copies[tp] = status
		}
	}
	return copies
}

func (t *task) readBroker(ctx context.Context, id ident.BrokerID) ([]wire.MirrorPartitionStatus, error) {
	resp, err := t.opt.Request(ctx, id, adminop.ListMirrorPartitions.Request(t.mirror.Name))
	if err != nil {
		return nil, err
	}
	return adminop.ListMirrorPartitions.ParseResponse(resp)
}

// awaitCopies reads the status of the partitions until check returns no obstacles, which are the
// reasons to keep waiting. After the timeout it returns the last status, and the obstacles as an
// error.
func (t *task) awaitCopies(
	ctx context.Context, timeout time.Duration, check func(mirrortask.Copies) []string,
) (mirrortask.Copies, error) {
	clock := t.opt.Env.Clock
	deadline := clock.Now().Add(timeout)
	for {
		copies := t.readCopies(ctx)
		obstacles := check(copies)
		if len(obstacles) == 0 || clock.Now().After(deadline) {
			return copies, joinTexts(obstacles)
		}
		if err := env.Sleep(ctx, clock, retryBackoff); err != nil {
			return nil, err
		}
	}
}

func joinTexts(texts []string) error {
	var errs []error
	for _, text := range texts {
		errs = append(errs, errors.New(text))
	}
	return errors.Join(errs...)
}

// report describes the mirror. It does not wait for an operation or for the source.
func (t *task) report(ctx context.Context) mirrorctl.Report {
	copies := t.readCopies(ctx)
	found := t.findings() // the results of the task's latest operations
	r := mirrorctl.Report{
		Name:            t.mirror.Name,
		SourceClusterID: t.mirror.SourceClusterID,
		TopicPatterns:   append([]string{}, t.mirror.Topics...),
		GroupPatterns:   append([]string{}, t.mirror.Groups...),
		LastSync:        found.lastSync,
		Snapshot:        t.describeSnapshot(copies), // the offsets to which a failover would truncate
		Topics:          []mirrorctl.TopicReport{},
		Groups:          append([]string{}, found.groups...),
		CopiesSchemas:   found.isFromMoldau(),
		Differences:     t.differences(ctx),
		Problems:        abridge(found.problems),
		Warnings:        abridge(found.warnings),
	}
	im, now := t.opt.Image(), t.opt.Env.ClusterClock().Now()
	r.LagUnknown = found.lacksPartitions && !im.HasFailedOverToSnapshot(t.mirror.Name)
	for topic := range im.MirrorTopics(t.mirror.Name) {
		described := describeTopic(topic, copies, now)
		reason := found.whyDetached(topic)
		described.Detached = mirrortask.DescribeReason(reason)
		described.Recreated = reason == mirrortask.SourceRecreated
		described.Excluded = reason == mirrortask.Excluded
		if described.Detached == "" {
			r.LagRecords += described.LagRecords
			r.LagUnknown = r.LagUnknown || described.LagUnknown
			r.LagSeconds = max(r.LagSeconds, described.LagSeconds)
		}
		r.Topics = append(r.Topics, described)
	}
	return r
}

func describeTopic(topic *metadata.Topic, copies mirrortask.Copies, now time.Time) mirrorctl.TopicReport {
	r := mirrorctl.TopicReport{Name: topic.Name, State: topic.Mirror.State, Partitions: []wire.MirrorPartitionStatus{}}
	if r.State == staterecord.Promoted { // it is writable and no longer copied
		return r
	}
	for index, p := range topic.Partitions {
		status, ok := copies[moldau.TopicPartition{Topic: topic.Name, Partition: int32(index)}]
		if !ok {
			status = wire.MirrorPartitionStatus{
				Mirror:    topic.Mirror.Mirror,
				Topic:     topic.Name,
				Partition: int32(index),
				Leader:    p.Leader,
				State:     r.State,
				SourceEnd: -1, // unknown
				Stopped:   mirrortask.DescribeReason(topic.Mirror.StopReason(int32(index))),
				Problem:   "no leader has reported on it",
			}
		}
		r.LagRecords += status.LagRecords
		r.LagUnknown = r.LagUnknown || !knowsLag(status, now)
		r.LagSeconds = max(r.LagSeconds, status.LagSeconds)
		r.Partitions = append(r.Partitions, status)
	}
	return r
}

// contactAgeMax is the age up to which the source's last response tells the lag of a partition. An idle source
// responds several times a second, but one that throttles the mirror may not for long.
const contactAgeMax = 3 * time.Second

// knowsLag reports whether the leader of a partition has recently learned where the source's log ends.
func knowsLag(status wire.MirrorPartitionStatus, now time.Time) bool {
	return status.Problem == "" && status.Stopped == "" && now.Sub(status.LastContact) <= contactAgeMax
}

// partitionsOf returns all partitions of the topics.
func partitionsOf(topics []*metadata.Topic) (partitions []moldau.TopicPartition) {
	for _, topic := range topics {
		for index := range int32(len(topic.Partitions)) {
			partitions = append(partitions, moldau.TopicPartition{Topic: topic.Name, Partition: index})
		}
	}
	return partitions
}
