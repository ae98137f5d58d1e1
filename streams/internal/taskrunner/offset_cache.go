package taskrunner

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// offsetCache holds the decoded offsets of a group's last poll, of which few change until the next.
type offsetCache struct {
	byPartition map[moldau.TopicPartition]*cachedOffset
}

type cachedOffset struct {
	raw     cluster.Offset
	decoded committedOffset
}

// decode is like decodeOffsets. The results of several calls share their entries and lanes, so those
// must not be modified.
func (c *offsetCache) decode(offsets []cluster.Offset) []committedOffset {
	previous := c.byPartition
	c.byPartition = make(map[moldau.TopicPartition]*cachedOffset, len(offsets))
	all := make([]committedOffset, 0, len(offsets))
	for _, o := range offsets {
		if o.Offset < 0 {
			continue
		}
		cached := previous[o.TopicPartition]
		if cached == nil || cached.raw != o {
			cached = &cachedOffset{raw: o, decoded: decodeOffset(o)}
		}
		c.byPartition[o.TopicPartition] = cached
		all = append(all, cached.decoded)
	}
	return all
}
