package mirror

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// A topic is detached if the source has deleted or recreated it, or the patterns no longer select it.
// The mirror goes on without it. It keeps its records for as long as the source could continue it.

// whyDetached returns why a topic that is mirroring is detached, or "". The topic's stop reason comes
// later, and does not change when a deleted topic is created again.
func (s *sourceCluster) whyDetached(local *metadata.Topic) string {
	topic, exists := s.topics[local.Name]
	hasIDs := !topic.id.IsZero() && !local.Mirror.SourceTopicID.IsZero()
	switch {
	case local.Mirror.Stopped == mirrortask.Excluded:
		return mirrortask.Excluded
	case !exists && local.Mirror.Stopped != mirrortask.SourceDeleted:
		return "the source has deleted the topic, or its ACLs hide it"
	case !exists, s.hasCopyOf(local): // a mirror in the other direction copies a deleted topic back
		return mirrortask.SourceDeleted
	case hasIDs && topic.id != local.Mirror.SourceTopicID:
		return mirrortask.SourceRecreated
	case !hasIDs && mirrortask.IsDetached(local.Mirror.Stopped):
		return mirrortask.SourceRecreated
	}
	return ""
}

func (s *sourceCluster) isDetached(local *metadata.Topic) bool { return s.whyDetached(local) != "" }

// attachedTopics returns the topics that still follow one of the source.
func (t *task) attachedTopics(source *sourceCluster) []*metadata.Topic {
	return slices.DeleteFunc(t.topicsIn(staterecord.Mirroring), source.isDetached)
}

// followedTopics is like attachedTopics, as of the last contact with the source.
func (t *task) followedTopics() []*metadata.Topic {
	found := t.findings()
	return slices.DeleteFunc(t.topicsIn(staterecord.Mirroring), func(topic *metadata.Topic) bool {
		return found.whyDetached(topic) != ""
	})
}

// resumeRestored resumes the topics that have stopped as detached, although the source has them again with
// their IDs. Their leaders first compare the logs, and stop again if those differ.
func (t *task) resumeRestored(ctx context.Context, source *sourceCluster) error {
	var restored []string
	for _, topic := range t.attachedTopics(source) {
		if mirrortask.IsDetached(topic.Mirror.Stopped) {
			restored = append(restored, topic.Name)
		}
	}
	if len(restored) == 0 {
		return nil
	}
	return t.change(ctx, wire.MirrorChange{Op: wire.ResumeMirrorTopics, Topics: restored})
}

// expireDeleted lets the records of the topics expire that the source has deleted and cannot restore. A source
// that does not tell is asked again with the next sync.
func (t *task) expireDeleted(ctx context.Context, source *sourceCluster) {
	deleted := slices.DeleteFunc(t.topicsIn(staterecord.Mirroring), func(topic *metadata.Topic) bool {
		return !mirrortask.MayExpire(topic.Mirror) || !source.isDetached(topic)
	})
	now, earlier := t.opt.Env.Clock.Now(), t.deletedSince
	t.deletedSince = make(map[ident.TopicID]time.Time, len(deleted))
	for _, topic := range deleted {
		t.deletedSince[topic.ID] = cmp.Or(earlier[topic.ID], now)
	}
	if len(deleted) == 0 {
		return
	}
	kept, err := adminop.ListDeleted.Call(ctx, source.client.Request, wire.ListDeletedRequest{Topics: namesOf(deleted)})
	if err != nil && !errors.Is(err, adminop.ErrUnsupported) { // Apache Kafka has no undelete
		t.logger.Debug("cannot list the deleted topics of the source", "error", err)
		return
	}
	for _, topic := range deleted {
		isOriginal := func(d wire.DeletedTopic) bool { return d.TopicID == topic.Mirror.SourceTopicID }
		isRestored := kept.Restored[topic.Name].TopicID == topic.Mirror.SourceTopicID && err == nil
		mayBeHidden := now.Sub(t.deletedSince[topic.ID]) < kept.Retention // if its ACLs were deleted with it
		if slices.ContainsFunc(kept.Topics, isOriginal) || isRestored || mayBeHidden {
			continue
		}
		if err := t.change(ctx, wire.MirrorChange{Op: wire.ExpireMirrorTopic, TopicID: topic.ID}); err != nil {
			t.logger.Debug("cannot let a deleted topic expire", "topic", topic.Name, "error", err)
		}
	}
}

// describeRecreated returns a message for each topic of the source that an old copy keeps from being
// copied. The other detached topics need no alert.
func (t *task) describeRecreated() (texts []string) {
	found := t.findings()
	for _, topic := range t.topicsIn(staterecord.Mirroring) {
		if found.whyDetached(topic) == mirrortask.SourceRecreated {
			texts = append(texts, t.recreatedError(topic).Error())
		}
	}
	return texts
}

func (t *task) recreatedError(topic *metadata.Topic) error {
	return invalidf("the source has recreated the topic %s; if that was a mistake, restore it there with "+
		"`topic undelete`; otherwise it is not copied until you drop the old copy: moldau mirror resync %s %[1]s",
		humanize.ShellWord(topic.Name), humanize.ShellWord(t.mirror.Name))
}

// noteDetached remembers the detached topics for the status.
func (t *task) noteDetached(source *sourceCluster) {
	detached := map[ident.TopicID]string{}
	for _, topic := range t.topicsIn(staterecord.Mirroring) {
		if reason := source.whyDetached(topic); reason != "" {
			detached[topic.ID] = reason
		}
	}
	t.update(func(f *findings) { f.detached = detached })
}

// whyDetached returns the last known reason why a topic is detached, or "".
func (f findings) whyDetached(topic *metadata.Topic) string {
	switch {
	case !topic.Mirror.ReadOnly():
		return ""
	case f.detached[topic.ID] == "" && mirrortask.IsDetached(topic.Mirror.Stopped):
		return topic.Mirror.Stopped
	}
	return f.detached[topic.ID]
}
