package controller

import (
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// A mirror copies topics from another cluster. Its task follows the topics, configs and group
// offsets there, and keeps its state in the topic __moldau_mirrors. It runs on the leader of that
// topic's first partition, so that leader elections also choose the task's broker.

// raiseTaskEpoch fences all earlier requests of a mirror's task (docs/internals/mirrors.md). Only the current leader
// of the state topic may do that, so a task that has been replaced cannot fence its successor. The
// task names that topic in c.TopicID. The caller has checked that the mirror exists.
func raiseTaskEpoch(im *metadata.Image, c *wire.MirrorChange) ([]staterecord.Record, *apiError) {
	state := im.TopicByID(c.TopicID)
	if state == nil || state.Partitions[0].LeaderEpoch != c.LeaderEpoch {
		return nil, apiErrorf(errcode.FencedLeaderEpoch, "the task of the mirror %q has been replaced", c.Mirror)
	}
	raised := *im.Mirror(c.Mirror)
	if c.TaskEpoch <= raised.TaskEpoch { // the request is a repetition
		return nil, nil
	}
	raised.TaskEpoch = c.TaskEpoch
	return []staterecord.Record{&raised}, nil
}
