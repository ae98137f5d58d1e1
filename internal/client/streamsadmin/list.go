package streamsadmin

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/client/admin"
)

// Summary holds the state of a streams application and its internal topic count.
type Summary struct {
	Name           string `json:"name"`
	State          string `json:"state"`
	Library        string `json:"library,omitempty"` // moldau or kafka; known only while the group is stable
	InternalTopics int    `json:"internalTopics"`
	Failed         bool   `json:"failed,omitempty"`   // it has no members, and an error stopped the last instance
	TimedOut       bool   `json:"timedOut,omitempty"` // it has no members, and the last instance has vanished
	Stuck          bool   `json:"stuck,omitempty"`    // an instance reports a task that has input and cannot advance
	// IsCauseUnknown means that it has no members, and that the coordinator remembers no stop, as after a restart.
	IsCauseUnknown bool `json:"causeUnknown,omitempty"`
}

// List returns the streams applications, sorted by name. It recognizes a running
// application by its assignor, and a stopped or rebalancing one by its internal topics or its
// offsets. The result may come with ErrIncompleteList.
func List(ctx context.Context, cl *admin.Client) ([]Summary, error) {
	groups, listErr := cl.ListGroups(ctx, nil /* states */, nil /* types */)
	if !admin.IsUsableList(listErr) {
		return nil, admin.Translate(listErr)
	}
	topics, err := cl.Kadm.ListTopicsWithInternal(ctx)
	if err != nil {
		return nil, admin.Translate(err)
	}
	var active []string // only classic groups with members have an assignor to describe
	for _, g := range groups {
		if (g.Type == "classic" || g.Type == "") && g.State != "Empty" {
			active = append(active, g.Name)
		}
	}
	var described kadm.DescribedGroups
	if len(active) > 0 {
		if described, err = cl.Kadm.DescribeGroups(ctx, active...); err != nil {
			return nil, admin.Translate(err)
		}
	}
	for name, d := range described {
		if d.Err != nil && !errors.Is(d.Err, kerr.GroupIDNotFound) {
			return nil, admin.GroupError(name, d.Err)
		}
	}
	stopped := slices.DeleteFunc(slices.Clone(groups), func(g admin.GroupSummary) bool { return g.State != "Empty" })
	apps := selectApplications(groups, described, topics.Names(), SurveyGroups(ctx, cl, stopped))
	apps = admin.ReadEach(apps, func(app Summary) Summary {
		if app.State == "Empty" {
			stops := readStops(ctx, cl, app.Name)
			app.IsCauseUnknown = len(stops) == 0
			app.Failed = endsWithError(stops)
			app.TimedOut = len(stops) > 0 && stops[0].Kind == "timeout"
		}
		return app
	})
	return apps, listErr
}

// selectApplications returns the groups that are stream processing applications.
func selectApplications(
	groups []admin.GroupSummary, described kadm.DescribedGroups, topics []string, stopped Survey,
) []Summary {
	internalTopics := countInternalTopics(groups, topics)
	apps := []Summary{}
	for _, g := range groups {
		protocol := described[g.Name].Protocol
		library := libraryOf(g.Type, protocol)
		// A group without an assignor is stopped or rebalancing.
		mayBeApplication := protocol == "" && g.Type != "consumer" && g.Type != "share"
		hasTraces := internalTopics[g.Name] > 0 || stopped.IsApplication(g.Name) == Proven
		if library != "" || (mayBeApplication && hasTraces) {
			apps = append(apps, Summary{
				Name:           g.Name,
				State:          g.State,
				Library:        library,
				InternalTopics: internalTopics[g.Name],
				Stuck:          protocol == protocolMoldau && hasStuckTasks(described[g.Name]),
			})
		}
	}
	return apps
}

// countInternalTopics counts changelog and repartition topics by group. A topic belongs to the
// group with the longest matching name. topicKind calls every other topic "input".
func countInternalTopics(groups []admin.GroupSummary, topics []string) map[string]int {
	counts := make(map[string]int, len(groups))
	for _, g := range groups {
		counts[g.Name] = 0
	}
	for _, topic := range topics {
		for end := strings.LastIndex(topic, "-"); end > 0; end = strings.LastIndex(topic[:end], "-") {
			if _, isGroup := counts[topic[:end]]; isGroup && topicKind(topic[:end], topic) != "input" {
				counts[topic[:end]]++
				break
			}
		}
	}
	return counts
}

// libraryOf returns the stream processing library that uses a type of group and an assignor, or ""
// if none does.
func libraryOf(groupType, protocol string) string {
	switch {
	case protocol == protocolMoldau:
		return "moldau"
	case protocol == protocolKafka || groupType == admin.StreamsGroupType:
		return "kafka"
	}
	return ""
}
