package tiertool

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/tier"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/remote"
)

// RestorePlan summarizes the restore of one topic from a bucket. There, each segment is an object, and
// each partition has a manifest that lists its segments and the topic's configs.
type RestorePlan struct {
	Name              string            `json:"name"`
	ID                string            `json:"id"`
	Cluster           string            `json:"cluster"` // that wrote the manifests
	Partitions        int               `json:"partitions"`
	ReplicationFactor int               `json:"replicationFactor"`
	Configs           map[string]string `json:"configs"`
	Segments          int               `json:"segments"`
	Bytes             int64             `json:"bytes"`
	// NewestTimestamp is the highest record timestamp in Unix milliseconds, or -1.
	NewestTimestamp moldau.Timestamp `json:"newestTimestamp"`
	// Expired counts the segments that retention.ms deletes soon after the restore.
	Expired int `json:"expiredSegments"`
	// Missing counts the segments whose objects are absent or have the wrong size.
	Missing int `json:"missingSegments"`
	// Uncommitted counts the objects that follow the end of their manifest.
	Uncommitted int `json:"uncommittedObjects"`
}

// PlanRestore checks that the topic can be restored, with configs replacing those of its manifests.
// After an error, the plan describes what is readable.
func (t *Topic) PlanRestore(configs map[string]string, now time.Time) (RestorePlan, error) {
	var errs []error
	for _, l := range t.logs() { // the remote log of each partition, as its manifest describes it
		if message, _ := t.Partitions[l.Partition.Index].manifestProblem(l); message != "" {
			errs = append(errs, fmt.Errorf("cannot restore %s-%d: %s", l.Topic, l.Partition.Index, message))
		}
	}
	plan := RestorePlan{
		Name:            t.Name(),
		ID:              t.ID.String(),
		Partitions:      len(t.Partitions),
		Configs:         map[string]string{},
		NewestTimestamp: moldau.NoTimestamp,
	}
	if d := t.Description; d != nil { // the manifest that names and configures the topic
		plan.Cluster = d.ClusterID
		plan.ReplicationFactor = d.ReplicationFactor
		maps.Copy(plan.Configs, d.Configs)
	}
	maps.Copy(plan.Configs, configs)
	expiredBefore := moldau.NoTimestamp
	if ms, err := strconv.ParseInt(plan.Configs["retention.ms"], 10, 64); err == nil && ms >= 0 {
		expiredBefore = moldau.Timestamp(now.UnixMilli() - ms)
	}
	for _, l := range t.logs() {
		plan.addPartition(l, &t.Partitions[l.Partition.Index], expiredBefore)
	}
	return plan, errors.Join(errs...)
}

// End returns the end offset of a partition according to its manifest, or 0 if it has none.
func (t *Topic) End(partition int) moldau.Offset {
	if partition >= len(t.Partitions) || t.Partitions[partition].Manifest == nil {
		return 0
	}
	return manifestEnd(t.Partitions[partition].Manifest)
}

// SegmentsToRestore returns the segments of a partition's manifest up to the last one whose object
// is present. The replicas of a new topic start from the producer snapshot in the last object, so
// the partition would never serve clients if that one were missing. The partition must have a
// manifest.
func (t *Topic) SegmentsToRestore(partition int) []staterecord.RemoteSegment {
	p := &t.Partitions[partition]
	keys := remote.Partition{Topic: t.ID, Index: int32(partition)}
	segments := p.Manifest.Segments
	for i, s := range slices.Backward(segments) {
		if p.objects[segmentKey(keys, s)] == s.ObjectBytes() {
			return segments[:i+1]
		}
	}
	return nil
}

// Lacks reports whether the object of a segment with offsets in [start, end) is absent or has the wrong
// size. The partition must have a manifest.
func (t *Topic) Lacks(partition int, start, end moldau.Offset) bool {
	p := &t.Partitions[partition]
	keys := remote.Partition{Topic: t.ID, Index: int32(partition)}
	return slices.ContainsFunc(p.Manifest.Segments, func(s staterecord.RemoteSegment) bool {
		overlaps := max(s.Base, start) < min(s.End, end)
		return overlaps && p.objects[segmentKey(keys, s)] != s.ObjectBytes()
	})
}

// Omits reports whether the manifest of a partition leaves out records of the given remote log, although
// their objects exist. Its writer has then dropped them, and has stopped or is still delaying deletions.
func (t *Topic) Omits(partition int, start moldau.Offset, segments []staterecord.RemoteSegment) bool {
	if partition >= len(t.Partitions) || t.Partitions[partition].Manifest == nil {
		return false
	}
	p := &t.Partitions[partition]
	keys := remote.Partition{Topic: t.ID, Index: int32(partition)}
	return slices.ContainsFunc(segments, func(s staterecord.RemoteSegment) bool {
		_, exists := p.objects[segmentKey(keys, s)]
		return exists && max(s.Base, start) < p.Manifest.Start
	})
}

// addPartition counts the segments of l, and compares them with the objects of p.
func (plan *RestorePlan) addPartition(l Log, p *Partition, expiredBefore moldau.Timestamp) {
	var end moldau.Offset
	expiring := true // retention deletes only a prefix of the log
	for _, s := range l.Segments {
		plan.Segments++
		plan.Bytes += int64(s.Bytes)
		plan.NewestTimestamp = max(plan.NewestTimestamp, s.MaxTimestamp)
		end = s.End
		expiring = expiring && tier.RetentionTime(s) < expiredBefore
		if expiring {
			plan.Expired++
		}
		if p.objects[segmentKey(l.Partition, s)] != s.ObjectBytes() {
			plan.Missing++
		}
	}
	for k := range p.objects {
		awaitsDeletion := p.Manifest != nil && k.End <= p.Manifest.Start
		if k.Base >= end && !awaitsDeletion {
			plan.Uncommitted++
		}
	}
}
