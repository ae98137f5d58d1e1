package taskrunner

import (
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/moldau/moldau"
)

// A group keeps the offsets of topics that its application no longer reads, with the watermarks in
// their metadata. A downstream application must ignore those, and must notice a task that has not
// committed yet. So each offset names the deployment that has committed it.

// deployment identifies a version of an application's sources and sinks. It is zero if it is unknown.
type deployment struct {
	number     int64 // higher than that of the previous deployment
	hash       int64 // of the sources and sinks
	partitions int64 // the number of offsets that its tasks commit
}

// deploymentEntry names the entry of the offset metadata that has the encoded deployment.
const deploymentEntry = partitionEntryPrefix + "d"

// Each field of an encoded deployment has 21 bits.
const (
	deploymentFieldBits = 21
	deploymentFieldMask = 1<<deploymentFieldBits - 1
)

func (d deployment) encode() moldau.Timestamp {
	return moldau.Timestamp(d.number<<(2*deploymentFieldBits) | d.hash<<deploymentFieldBits | d.partitions)
}

// deploymentOf returns the deployment in the metadata of an offset.
func deploymentOf(e entries) deployment {
	encoded := int64(e[deploymentEntry])
	return deployment{
		number:     encoded >> (2 * deploymentFieldBits),
		hash:       (encoded >> deploymentFieldBits) & deploymentFieldMask,
		partitions: encoded & deploymentFieldMask,
	}
}

// newestDeployment returns the deployment with the highest number among a group's offsets.
func newestDeployment(offsets []committedOffset) (newest deployment) {
	for _, o := range offsets {
		if d := deploymentOf(o.entries); d.encode() > newest.encode() {
			newest = d
		}
	}
	return newest
}

// deploymentAfter returns the deployment of p, given the offsets of its group and the number of
// partitions that it reads.
func (p *Plan) deploymentAfter(offsets []committedOffset, partitions int) deployment {
	var text []byte
	for _, sub := range p.Subs {
		for _, source := range sub.Sources {
			text = fmt.Appendln(text, source.Topic, source.Pattern)
		}
		for _, sink := range sub.WatermarkSinks {
			text = fmt.Appendln(text, sink.ID)
		}
	}
	newest := newestDeployment(offsets)
	own := deployment{
		number:     newest.number,
		hash:       int64(crc32.ChecksumIEEE(text) & deploymentFieldMask),
		partitions: int64(min(partitions, deploymentFieldMask)),
	}
	if own.number == 0 || own.hash != newest.hash {
		own.number = min(own.number+1, deploymentFieldMask)
	}
	return own
}

// currentOffsets returns the offsets that the newest deployment of an application has committed, and
// whether all of its tasks have. An application without offsets has been deleted or reset, so nothing
// is missing.
func currentOffsets(all []committedOffset) (current []committedOffset, isComplete bool) {
	newest := newestDeployment(all)
	if newest.number == 0 { // no task has polled the offsets yet, or an earlier version runs
		return nil, !slices.ContainsFunc(all, func(o committedOffset) bool { return len(o.entries) > 0 })
	}
	var partitions int64 // the tasks learn of added partitions one after the other
	for _, o := range all {
		if d := deploymentOf(o.entries); d.number > 0 && d.hash == newest.hash {
			current = append(current, o)
			partitions = max(partitions, d.partitions)
		}
	}
	return current, int64(len(current)) >= partitions
}
