package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/internal/proto/streamstopic"
)

// topicClaim says what links a topic to an application whose ID fits its name. The name is often
// not enough: app-v2-counts-changelog may hold the store "counts" of app-v2 or the store
// "v2-counts" of app, and a stopped application's group expires while its topics remain.
type topicClaim struct {
	isProven   bool   // the name fits no other ID, or the application's group refers to the topic
	otherGroup string // if not: an existing group whose longer ID also fits the name, or ""
}

// claimTopics examines the topics that are named like internal topics of a. It sets a.claims, and
// puts those in a.topics that no other group is more likely to own.
func (cl *Client) claimTopics(ctx context.Context, a *Application, topics kadm.TopicDetails) error {
	// An incomplete list is safe: the topics of a missing group remain unproven.
	groups, err := cl.ListGroups(ctx, nil /* states */, nil /* types */)
	if !IsUsableList(err) {
		return Translate(err)
	}
	offsets, err := cl.kadm.FetchOffsets(ctx, a.Group.Name)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return GroupError(a.Group.Name, err)
	}
	a.claims = make(map[string]topicClaim)
	a.topics = make(kadm.TopicDetails)
	for topic, details := range topics {
		claim := topicClaim{isProven: streamstopic.FitsOnly(a.Group.Name, topic) || a.refersTo(topic, offsets)}
		other := slices.IndexFunc(groups, func(g GroupSummary) bool {
			return len(g.Name) > len(a.Group.Name) && streamstopic.IsInternal(g.Name, topic)
		})
		if !claim.isProven && other >= 0 {
			claim.otherGroup = groups[other].Name
		} else {
			a.topics[topic] = details
		}
		a.claims[topic] = claim
	}
	return nil
}

// refersTo reports whether the topology or the committed offsets show that a uses a topic as an
// internal one. Reading a changelog does not count, because it may be another application's.
func (a *Application) refersTo(topic string, offsets kadm.OffsetResponses) bool {
	isRead := len(offsets[topic]) > 0 || slices.ContainsFunc(a.Topology.Subtopologies, func(s Subtopology) bool {
		return slices.Contains(s.Reads, topic)
	})
	if topicKind(a.Group.Name, topic) == "repartition" {
		return isRead
	}
	_, isInTopology := a.tasks[topic]
	store := strings.TrimSuffix(strings.TrimPrefix(topic, a.Group.Name+"-"), "-changelog")
	hasCheckpoint := false
	offsets.Each(func(o kadm.OffsetResponse) {
		hasCheckpoint = hasCheckpoint || offsetmeta.HasStore(o.Metadata, store)
	})
	return hasCheckpoint || (isInTopology && !isRead)
}

// selectTopics returns the topics that a reset deletes, and those that it leaves to other groups. It
// fails if the owner of a topic is unknown and o does not decide. Keeping such a topic is not safe
// either: if it is the application's, the input would be added to the old state.
func (a *Application) selectTopics(o ResetOptions) (deleted []string, kept []KeptTopic, err error) {
	name := a.Group.Name
	for _, topic := range o.Delete {
		if topicKind(name, topic) == "input" {
			return nil, nil, fmt.Errorf("cannot reset: %s is not named like an internal topic of %s", topic, name)
		}
	}
	deleted = []string{}
	var unproven []string
	for _, topic := range slices.Sorted(maps.Keys(a.claims)) {
		claim := a.claims[topic]
		switch {
		case slices.Contains(o.Keep, topic):
		case claim.isProven || slices.Contains(o.Delete, topic):
			deleted = append(deleted, topic)
		case claim.otherGroup != "":
			kept = append(kept, KeptTopic{Topic: topic, Group: claim.otherGroup})
		default:
			unproven = append(unproven, topic)
		}
	}
	if len(unproven) > 0 {
		return nil, nil, &Error{
			Message: fmt.Sprintf("cannot reset: these topics may belong to %s or to another application: %s",
				name, strings.Join(unproven, ", ")),
			Hint: fmt.Sprintf("name the topics of %s with --delete, and the others with --keep", name),
		}
	}
	return deleted, kept, nil
}
