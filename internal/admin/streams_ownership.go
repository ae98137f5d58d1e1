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
//
// If both fields are zero, the owner is unknown.
type topicClaim struct {
	isProven   bool   // the topic is the application's
	otherGroup string // a group with a longer ID that refers to the topic, while the application does not
}

// claimTopics examines the topics that are named like internal topics of a. It sets a.claims, and
// puts those in a.topics that no other group is more likely to own.
func (cl *Client) claimTopics(ctx context.Context, a *Application, topics kadm.TopicDetails) error {
	name := a.Group.Name
	groups, listErr := cl.ListGroups(ctx, nil /* states */, nil /* types */)
	if !IsUsableList(listErr) {
		return Translate(listErr)
	}
	if err := cl.loadOffsets(ctx, a); err != nil {
		return err
	}
	rivals := cl.loadRivals(ctx, name, groups, topics.Names())
	a.claims = make(map[string]topicClaim)
	a.topics = make(kadm.TopicDetails)
	for topic, details := range topics {
		hasRival := false
		referringRival := ""
		for _, rival := range rivals {
			fits := streamstopic.IsInternal(rival.Group.Name, topic)
			hasRival = hasRival || fits
			if fits && rival.refersTo(topic) {
				referringRival = rival.Group.Name
			}
		}
		// Any group can read another's repartition topic, through a pattern or after a seek. So
		// reading it is a proof only if no group with a longer ID is known to be a candidate, and
		// none can be missing from the list.
		mayBeOnlyReader := topicKind(name, topic) == "repartition" && (hasRival || listErr != nil)
		isReferred := a.refersTo(topic)
		var claim topicClaim
		switch {
		case streamstopic.FitsOnly(name, topic):
			claim.isProven = true
		case isReferred:
			claim.isProven = referringRival == "" && !mayBeOnlyReader
		default:
			claim.otherGroup = referringRival
		}
		a.claims[topic] = claim
		if claim.isProven || isReferred || !hasRival {
			a.topics[topic] = details
		}
	}
	return nil
}

// loadRivals returns the groups whose IDs are longer than name and also fit one of the topics.
func (cl *Client) loadRivals(ctx context.Context, name string, groups []GroupSummary, topics []string) []*Application {
	var rivals []*Application
	for _, g := range groups {
		fits := func(topic string) bool { return streamstopic.IsInternal(g.Name, topic) }
		if len(g.Name) <= len(name) || !slices.ContainsFunc(topics, fits) {
			continue
		}
		// What cannot be read refers to no topic, so an error at worst leaves an owner unknown.
		rival := &Application{Group: GroupDescription{Name: g.Name}, tasks: make(map[string]int)}
		if described, _, err := cl.DescribeMembers(ctx, g.Name); err == nil {
			rival.Group = described
			_ = cl.loadTopology(ctx, rival)
		}
		_ = cl.loadOffsets(ctx, rival)
		rivals = append(rivals, rival)
	}
	return rivals
}

func (cl *Client) loadOffsets(ctx context.Context, a *Application) error {
	offsets, err := cl.kadm.FetchOffsets(ctx, a.Group.Name)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return GroupError(a.Group.Name, err)
	}
	a.offsets = offsets
	return nil
}

// refersTo reports whether the topology or the committed offsets show that a uses a topic as an
// internal one. Reading a changelog does not count, because it may be another application's.
func (a *Application) refersTo(topic string) bool {
	readsTopic := func(s Subtopology) bool { return slices.Contains(s.Reads, topic) }
	isRead := len(a.offsets[topic]) > 0 || slices.ContainsFunc(a.Topology.Subtopologies, readsTopic)
	if topicKind(a.Group.Name, topic) == "repartition" {
		return isRead
	}
	_, isInTopology := a.tasks[topic]
	store := strings.TrimSuffix(strings.TrimPrefix(topic, a.Group.Name+"-"), "-changelog")
	hasCheckpoint := false
	a.offsets.Each(func(o kadm.OffsetResponse) {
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
			Hint: fmt.Sprintf("if all are topics of %s, add: --delete %s (name any others with --keep instead)",
				name, strings.Join(unproven, ",")),
		}
	}
	return deleted, kept, nil
}
