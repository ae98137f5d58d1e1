package controller

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// commonEnds returns what the promotion of t stores for a later mirror in the other direction. A
// failover has no ends.
func commonEnds(t *metadata.Topic, ends []moldau.Offset) (common []staterecord.CommonEnd) {
	if len(ends) != len(t.Partitions) {
		return nil
	}
	for i, p := range t.Partitions {
		common = append(common, staterecord.CommonEnd{Offset: ends[i], Epoch: p.LeaderEpoch + 1})
	}
	return common
}

// reverseMirrorTopic makes a writable topic follow its promoted copy in the mirror's source.
//
// The mirror's task has checked that the logs still end where they did at the promotion, but a client
// may have written since. Each leader therefore first asks the source where the epochs before the
// promotion end, and stops if its own log is longer.
func reverseMirrorTopic(
	im *metadata.Image, c *wire.MirrorChange, env Env, now time.Time,
) ([]staterecord.Record, *apiError) {
	t := im.TopicByID(c.Copy.OriginalID)
	switch {
	case t == nil || mirrortask.BelongsToCluster(t.Name):
		return nil, apiErrorf(errcode.UnknownTopicID, "there is no topic with ID %s to mirror", c.Copy.OriginalID)
	case !mirrortask.IsOriginalOf(t, c.Copy): // the request is a repetition
		return nil, nil
	case t.Mirror.ReadOnly():
		return nil, apiErrorf(errcode.PolicyViolation, "the mirror %q copies the topic %q", t.Mirror.Mirror, t.Name)
	}
	batch := newChangeBatch(im, env.Sessions)
	batch.recs = append(batch.recs, &staterecord.MirrorTopic{
		TopicID:       t.ID,
		Mirror:        c.Mirror,
		SourceTopicID: c.Copy.TopicID,
		State:         staterecord.Mirroring,
		// The topic has lagged since the promotion, and compaction in the source may have removed
		// tombstones in that time.
		ChangedMs:  min(c.Copy.ChangedMs, now.UnixMilli()),
		CommonEnds: c.Copy.CommonEnds,
		Reversals:  c.Copy.Reversals + 1,
	})
	// These records also replace what an earlier mirror has noted about the topic.
	batch.recs = append(batch.recs, &staterecord.TopicSnapshot{TopicID: t.ID, Remove: true})
	for index := range t.Partitions {
		p := &staterecord.MirrorPartition{TopicID: t.ID, Partition: int32(index)}
		if index < len(c.Copy.CommonEnds) {
			p.NextSourceEpoch = c.Copy.CommonEnds[index].Epoch
		}
		batch.recs = append(batch.recs, p)
		change := batch.change(t, int32(index))
		change.bumpLeaderEpoch = true
		change.commit()
	}
	if batch.full() {
		return nil, apiErrorf(errcode.PolicyViolation,
			"the topic %q has too many partitions for one change: delete it here to copy it from the start", t.Name)
	}
	return batch.recs, nil
}
