package group

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// SnapshotOffsets returns the committed offsets of the groups that match, without those of open
// transactions. A mirror, which copies topics to another cluster, stores them for a consistent
// failover.
func (gs *Groups) SnapshotOffsets(matches func(group string) bool) (list []staterecord.GroupSnapshot) {
	packer := offsetPacker{groups: gs}
	for _, g := range gs.committedGroups() {
		if matches(g.id) {
			list = append(list, staterecord.GroupSnapshot{Group: g.id, Offsets: packer.pack(g.id)})
		}
	}
	return list
}

// offsetPacker packs the offsets of many groups with one buffer.
type offsetPacker struct {
	groups *Groups
	buffer []staterecord.GroupOffset
}

// pack returns the offsets that OffsetFetch would return for a group.
func (p *offsetPacker) pack(id string) staterecord.GroupOffsets {
	p.buffer = p.buffer[:0]
	stored := p.groups.committedOffsets(id)
	stored.forEachCurrent(p.groups.cluster, func(tp moldau.TopicPartition, o Offset) { // packing sorts
		p.buffer = append(p.buffer, staterecord.GroupOffset{TopicPartition: tp, Offset: o.Next, Metadata: o.Metadata()})
	})
	return staterecord.PackOffsets(p.buffer)
}
