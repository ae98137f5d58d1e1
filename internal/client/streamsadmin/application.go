// Package streamsadmin inspects and resets the applications of Moldau's streams library and of Kafka
// Streams. It knows an application only from the cluster: by its group, its committed offsets and its
// internal topics.
//
// The operations follow the conventions of package admin, whose client they take.
package streamsadmin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/streamstopic"
)

// Application is a Moldau streams or Kafka Streams application as seen from the cluster: a group,
// and the internal topics whose names start with its ID.
type Application struct {
	Group    admin.GroupDescription
	topics   kadm.TopicDetails // internal topics: repartition topics and changelogs
	Topology Topology          // as reported by the members; may be partial or empty
	tasks    map[string]int    // topic to ID of the sub-topology that reads it or uses it as a changelog

	reports map[string]memberReport // by member ID; only for Moldau's library
	stops   []InstanceStop          // newest first
	offsets kadm.OffsetResponses    // as committed, with their metadata
	claims  map[string]topicClaim   // for each topic that is named like an internal one
}

func newApplication(name string) *Application {
	return &Application{
		Group:   admin.GroupDescription{Name: name},
		tasks:   make(map[string]int),
		reports: make(map[string]memberReport),
	}
}

// Assignor names that identify the library of an application.
const (
	protocolMoldau = "moldau-streams"
	protocolKafka  = "stream"
)

// HasInternalName reports whether a topic is named like a changelog or repartition topic of any
// application. The name is all that is left once the group of a stopped application has expired.
func HasInternalName(topic string) bool {
	return len(streamstopic.PossibleIDs(topic)) > 0
}

// topicKind classifies a topic as "input", "repartition" or "changelog" for the application name.
func topicKind(name, topic string) string {
	switch {
	case !streamstopic.IsInternal(name, topic):
		return "input"
	case strings.HasSuffix(topic, "-changelog"):
		return "changelog"
	}
	return "repartition"
}

// Load returns the group, internal topics and topology of an application. It fails if
// the group is a plain consumer group. A missing group is not an error as long as internal topics
// exist, or an instance has failed to start.
func Load(ctx context.Context, cl *admin.Client, name string, now time.Time) (*Application, error) {
	topics, err := cl.Kadm.ListTopicsWithInternal(ctx)
	if err != nil {
		return nil, admin.Translate(err)
	}
	maps.DeleteFunc(topics, func(topic string, _ kadm.TopicDetail) bool { return topicKind(name, topic) == "input" })
	a := newApplication(name)
	group, assigned, groupErr := cl.DescribeMembers(ctx, name)
	isMissing := errors.Is(groupErr, kerr.GroupIDNotFound)
	if groupErr == nil || isMissing {
		a.stops = readStops(ctx, cl, name)
	}
	hasFailedToStart := endsWithError(a.stops) && a.stops[0].member == ""
	switch {
	case groupErr == nil:
		a.Group = group
	case isMissing && (len(topics) > 0 || hasFailedToStart):
		a.Group = admin.GroupDescription{Name: name, State: "Dead"}
	default:
		return nil, groupErr
	}
	if a.Group.Type == admin.ShareGroupType {
		return nil, &admin.Error{
			Message: name + " is a queue or another share group, not a streams application",
			Hint:    "moldau queue describe " + humanize.ShellWord(name),
		}
	}
	// libraryOf is "" for an assignor that no stream processing library uses.
	if p := a.Group.Protocol; p != "" && libraryOf(a.Group.Type, p) == "" {
		return nil, &admin.Error{
			Message: fmt.Sprintf("%s is a plain consumer group (assignor %s), not a streams application", name, p),
			Hint:    "moldau group describe " + humanize.ShellWord(name),
		}
	}
	if err := loadTopology(ctx, cl, a); err != nil {
		return nil, err
	}
	if err := claimTopics(ctx, cl, a, topics); err != nil {
		return nil, err
	}
	if groupErr != nil && len(a.topics) == 0 && !hasFailedToStart { // the topics are those of other groups
		return nil, groupErr
	}
	return a, measureLag(ctx, cl, a, assigned, now)
}

// CheckIsApplication returns an error for a group without members that shows no sign of an application. Load
// accepts it, because a tool that moves offsets leaves nothing else of a stateless one.
func (a *Application) CheckIsApplication() error {
	hasSigns := libraryOf(a.Group.Type, a.Group.Protocol) != "" || len(a.topics) > 0 || endsWithError(a.stops)
	if hasSigns || len(a.Group.Members) > 0 || len(a.offsets) == 0 || a.hasCommittedTask() {
		return nil
	}
	return &admin.Error{
		Message: a.Group.Name + " seems to be a plain consumer group, not a streams application: " +
			"it has no internal topics, and no task has committed its offsets",
		Hint: "moldau group describe " + humanize.ShellWord(a.Group.Name),
	}
}

// taskID returns the ID of the task that owns a partition, such as "1_0", or "" if it is unknown.
func (a *Application) taskID(topic string, partition int32) string {
	sub, ok := a.tasks[topic]
	if !ok {
		return ""
	}
	return fmt.Sprintf("%d_%d", sub, partition)
}
