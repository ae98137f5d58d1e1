package console

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/admin"
	"github.com/moldau/moldau/internal/proto/config"
)

// topicRow is a topic with the numbers of the latest sample, which are nil if unknown.
type topicRow struct {
	admin.TopicSummary
	Records *int64   `json:"records"` // offsets in use, including markers and compacted records
	Bytes   *int64   `json:"bytes"`   // on the leaders
	Rate    *float64 `json:"rate"`    // records per second

	RemoteBytes *int64 `json:"remoteBytes,omitempty"` // nil unless the topic is tiered
}

func listTopics(s *session, r *http.Request) (any, error) {
	details, err := s.admin.TopicDetails(r.Context())
	if err != nil {
		return nil, err
	}
	latest := s.history.latest(r.Context())
	remoteBytes := map[string]int64{}
	// The list is useful without the remote logs, so an error is ignored.
	logs, _ := s.admin.RemoteLogs(r.Context(), "" /* all topics */, false /* withSegments */)
	for _, l := range logs {
		if l.Tiered {
			remoteBytes[l.Topic] += l.Bytes
		}
	}
	faults := s.admin.Faults(r.Context(), details)
	rows := make([]topicRow, 0, len(details))
	for _, d := range details.Sorted() {
		row := topicRow{TopicSummary: admin.SummarizeTopic(d, faults), Records: new(int64), Bytes: new(int64)}
		if n, tiered := remoteBytes[d.Topic]; tiered {
			row.RemoteBytes = &n
		}
		if !d.IsInternal {
			row.Rate = latest.value(produced, d.Topic)
		}
		for number, p := range d.Partitions {
			start := latest.Start.Lookup(d.Topic, number)
			end := latest.End.Lookup(d.Topic, number)
			if row.Records != nil && start != nil && end != nil {
				*row.Records += max(*end-*start, 0)
			} else {
				row.Records = nil
			}
			if size := latest.Sizes[p.Leader].Lookup(d.Topic, number); row.Bytes != nil && size != nil {
				*row.Bytes += *size
			} else {
				row.Bytes = nil
			}
		}
		rows = append(rows, row)
	}
	return rows, nil
}

func describeTopic(s *session, r *http.Request) (any, error) {
	name := r.FormValue("name")
	details, err := s.admin.TopicDetails(r.Context(), name)
	if err != nil {
		return nil, err
	}
	topic, err := s.admin.DescribeTopic(r.Context(), details[name], true /* allConfigs */) // only the configs can fail
	configs := partOf(documentConfigs(config.ScopeTopic, topic.Configs), err)
	topic.Configs = nil
	tiers, _ := s.admin.TierStatuses(r.Context(), name) // the page is useful without them
	summary := admin.SummarizeTopic(details[name], s.admin.Faults(r.Context(), details))
	return map[string]any{"topic": topic, "summary": summary, "configs": configs, "tiers": tiers}, nil
}

// listTopicGroups returns the groups that have committed offsets in a topic, with their lag in it.
func listTopicGroups(s *session, r *http.Request) (any, error) {
	topic := r.FormValue("name")
	activity := s.history.latest(r.Context()).Activity
	all := activity.Committed
	rows := []groupRow{}
	for _, group := range slices.Sorted(maps.Keys(all)) {
		if offsets := all[group][topic]; offsets != nil {
			activity.Committed = map[string]admin.Offsets{group: {topic: offsets}}
			rows = append(rows, newGroupRow(admin.GroupSummary{Name: group}, activity))
		}
	}
	return rows, nil
}

type newTopic struct {
	Name        string
	Partitions  int32 // 0: the broker's default
	Replication int16 // 0: the broker's default
	Configs     map[string]*string
}

func createTopic(ctx context.Context, s *session, req newTopic) (any, error) {
	resp, err := s.kadm.CreateTopic(ctx, cmp.Or(req.Partitions, -1), cmp.Or(req.Replication, -1), req.Configs, req.Name)
	if err != nil {
		return nil, admin.TranslateError(err, req.Name, resp.ErrMessage)
	}
	// The browser opens the topic next, and may ask a broker that does not know it yet.
	s.admin.AwaitPropagation(ctx)
	for range 20 { // the client may have cached that the topic does not exist
		_, err := s.admin.FetchOffsetBounds(ctx, map[string][]int32{req.Name: {0}}, admin.ReadUncommitted)
		if statusOf(err) != http.StatusNotFound {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	return nil, nil
}

func deleteTopic(ctx context.Context, s *session, req named) (any, error) {
	resp, err := s.kadm.DeleteTopic(ctx, req.Name)
	if err == nil {
		s.admin.AwaitPropagation(ctx)
	}
	return nil, admin.TranslateError(err, req.Name, resp.ErrMessage)
}

type configChange struct {
	Name, Key string
	Value     *string // nil restores the default
}

func alterTopicConfig(ctx context.Context, s *session, req configChange) (any, error) {
	change := kadm.AlterConfig{Op: kadm.SetConfig, Name: req.Key, Value: req.Value}
	if req.Value == nil {
		change.Op = kadm.DeleteConfig
	}
	responses, err := s.kadm.AlterTopicConfigs(ctx, []kadm.AlterConfig{change}, req.Name)
	for _, resp := range responses {
		err = errors.Join(err, admin.TranslateError(resp.Err, req.Name, resp.ErrMessage))
	}
	if err == nil {
		s.admin.AwaitPropagation(ctx)
	}
	return nil, err
}

func addPartitions(ctx context.Context, s *session, req newTopic) (any, error) {
	responses, err := s.kadm.UpdatePartitions(ctx, int(req.Partitions), req.Name)
	if err == nil {
		s.admin.AwaitPropagation(ctx)
	}
	return nil, admin.TranslateError(cmp.Or(err, responses[req.Name].Err), req.Name, responses[req.Name].ErrMessage)
}

// trimTopic deletes all records of a topic.
func trimTopic(ctx context.Context, s *session, req named) (any, error) {
	plan, err := s.admin.PlanTrim(ctx, req.Name, nil /* all partitions */, admin.Position{Kind: admin.PositionEnd})
	if err != nil {
		return nil, err
	}
	return s.admin.DeleteRecords(ctx, plan)
}
