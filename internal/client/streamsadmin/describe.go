package streamsadmin

import (
	"context"
	"maps"
	"slices"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
)

// Description holds the members, tasks and internal topics of a streams application.
type Description struct {
	Name  string `json:"name"`
	State string `json:"state"`
	// Library is "moldau" or "kafka". It is empty if the application is not running.
	Library string          `json:"library,omitempty"`
	Members []Member        `json:"members"`
	Inputs  []string        `json:"inputs"`
	Topics  []InternalTopic `json:"internalTopics"`
	admin.Lag
	// StuckTasks have input and cannot advance, as their instances report. Kafka Streams reports none.
	StuckTasks []string `json:"stuckTasks,omitempty"`

	// Stopped is nil while an instance runs, and if the coordinator has changed or restarted since the
	// last one stopped. EarlierStops has the last stop for each other reason, newest first.
	Stopped      *InstanceStop  `json:"stopped,omitempty"`
	EarlierStops []InstanceStop `json:"earlierStops,omitempty"`
	// Records is nil unless Moldau's library has committed offsets.
	Records *RecordCounts `json:"records,omitempty"`

	// Watermarks has the event-time progress that each operator has committed.
	Watermarks []OperatorWatermark `json:"watermarks,omitempty"`
}

// RecordCounts has the numbers of records that are missing from an application's results, since its first
// start or since a tool has set its offsets. A record counts once for each operator that it misses.
type RecordCounts struct {
	Late    int64 `json:"late"`    // for some or all of their results
	Dropped int64 `json:"dropped"` // for lack of a key, a value, a row to join or a branch
	Skipped int64 `json:"skipped"` // by Skip or Config.OnFailure, with or without a dead letter
}

// countRecords adds up the counts that the tasks have committed.
func (a *Application) countRecords() *RecordCounts {
	var counts RecordCounts
	isKnown := false
	for _, o := range a.offsets.Sorted() {
		if !offsetmeta.HasMarker(o.Metadata) {
			continue
		}
		isKnown = true
		entries := parseOffsetEntries(o.Metadata)
		counts.Late += entries[offsetmeta.LateRecordsEntry]
		counts.Dropped += entries[offsetmeta.DroppedRecordsEntry]
		counts.Skipped += entries[offsetmeta.SkippedRecordsEntry]
	}
	if !isKnown {
		return nil
	}
	return &counts
}

// Member is one group member: a Moldau streams instance or a Kafka Streams thread.
type Member struct {
	admin.GroupMember
	Tasks []string `json:"tasks"`
	// StandbyTasks includes warm-up tasks. It is unknown for Kafka Streams in a classic group.
	StandbyTasks []string `json:"standbyTasks,omitempty"`
}

// InternalTopic describes a repartition topic or a changelog.
type InternalTopic struct {
	Name       string `json:"name"`
	Kind       string `json:"kind"` // repartition or changelog
	Partitions int    `json:"partitions"`
	Bytes      int64  `json:"bytes"`
}

// Describe lists the tasks of each member and the sizes of the internal topics.
func Describe(ctx context.Context, cl *admin.Client, a *Application) Description {
	d := Description{
		Name:    a.Group.Name,
		State:   a.Group.State,
		Members: []Member{},
		Inputs:  []string{},
		Topics:  []InternalTopic{},
		Lag:     a.Group.Lag,
	}
	d.Library = libraryOf(a.Group.Type, a.Group.Protocol)
	d.Stopped, d.EarlierStops = selectStops(a.stops, a.Group.Members)
	d.Records = a.countRecords()
	d.Watermarks = describeWatermarks(ctx, cl, a)
	tasks := make(map[string][]string) // by member
	for _, p := range a.Group.Partitions {
		// The task ID, such as "1_0", is empty if the topology is unknown.
		task := a.taskID(p.Topic, p.Partition)
		if p.Member != "" && task != "" && !slices.Contains(tasks[p.Member], task) {
			tasks[p.Member] = append(tasks[p.Member], task)
		}
		if topicKind(a.Group.Name, p.Topic) == "input" && !slices.Contains(d.Inputs, p.Topic) {
			d.Inputs = append(d.Inputs, p.Topic)
		}
	}
	for _, m := range a.Group.Members {
		slices.Sort(tasks[m.ID])
		member := Member{GroupMember: m, Tasks: append([]string{}, tasks[m.ID]...)}
		member.StandbyTasks = a.reports[m.ID].standby
		d.StuckTasks = append(d.StuckTasks, a.reports[m.ID].stuck...)
		if a.Group.Streams != nil { // a streams group (KIP-1071)
			member.StandbyTasks = standbyTasks(a.Group.Streams, m.ID)
		}
		d.Members = append(d.Members, member)
	}
	slices.Sort(d.StuckTasks)
	for _, name := range slices.Sorted(maps.Keys(a.topics)) {
		t := InternalTopic{Name: name, Kind: topicKind(a.Group.Name, name), Partitions: len(a.topics[name].Partitions)}
		for _, size := range cl.LogSizes(ctx, a.topics[name])[name] {
			t.Bytes += size
		}
		d.Topics = append(d.Topics, t)
	}
	return d
}
