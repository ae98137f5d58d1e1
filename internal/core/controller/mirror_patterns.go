package controller

import (
	"errors"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// alterMirror replaces the patterns of a mirror. A topic that they no longer select stops and keeps
// its records, and one that they select again continues.
func alterMirror(im *metadata.Image, c *wire.MirrorChange) ([]staterecord.Record, *apiError) {
	topics, topicsErr := mirrortask.NewFilter(c.TopicPatterns)
	_, groupsErr := mirrortask.NewFilter(c.GroupPatterns)
	if err := errors.Join(topicsErr, groupsErr); err != nil {
		return nil, apiErrorf(errcode.InvalidRegularExpression, "%.300v", err)
	}
	altered := *im.Mirror(c.Mirror)
	altered.Topics = c.TopicPatterns
	altered.Groups = c.GroupPatterns
	recs := []staterecord.Record{&altered}
	resumption := wire.MirrorChange{Mirror: c.Mirror}
	for t := range im.MirrorTopics(c.Mirror) {
		wasExcluded := t.Mirror.Stopped == mirrortask.Excluded
		switch {
		case !t.Mirror.ReadOnly() || t.Mirror.Failover: // it is never copied again
		case wasExcluded && topics.Matches(t.Name):
			resumption.Topics = append(resumption.Topics, t.Name)
		case !wasExcluded && !topics.Matches(t.Name):
			stopped := t.Mirror.MirrorTopic
			stopped.Stopped = mirrortask.Excluded
			recs = append(recs, &stopped)
		}
	}
	if len(resumption.Topics) == 0 {
		return recs, nil
	}
	resumed, apiErr := resumeMirrorTopics(im, &resumption)
	if apiErr != nil {
		return nil, apiErr
	}
	return append(recs, resumed...), nil
}
