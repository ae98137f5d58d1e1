package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/ownership"
	"github.com/moldau/moldau/internal/client/rebalance"
	"github.com/moldau/moldau/internal/client/tieradmin"
	"github.com/moldau/moldau/internal/client/undelete"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/proto/ident"
)

// topicRow is a topic with the numbers of the latest of the session's periodic samples, which are
// nil if unknown.
type topicRow struct {
	admin.TopicSummary
	admin.TopicUsage
	ownership.Label
	Rate       *float64 `json:"rate"` // records per second
	*admin.Lag          // of the group that is furthest behind
}

func listTopics(s *session, r *http.Request) (any, error) {
	details, err := s.admin.TopicDetails(r.Context())
	if err != nil {
		return nil, err
	}
	latest := s.history.latest(r.Context())
	usage := latest.Activity
	usage.Remote = s.admin.RemoteSizes(r.Context(), details)
	// The brokers report their faulty replicas, which the metadata does not show.
	replicas := s.admin.ReadReplicaHealth(r.Context(), details)
	lags := largestLags(latest.Activity)
	owners := ownership.Find(r.Context(), s.admin, ownership.Query{Topics: details.Names()})
	rows := make([]topicRow, 0, len(details))
	for _, d := range details.Sorted() {
		row := topicRow{
			TopicSummary: admin.SummarizeTopic(d, replicas),
			TopicUsage:   usage.Usage(d),
			Label:        owners.Topics[d.Topic].Label(),
			Lag:          lags[d.Topic],
		}
		if row.Owner.Kind != ownership.Cluster { // the console does not sample the rates of those
			row.Rate = latest.value(produced, d.Topic)
		}
		rows = append(rows, row)
	}
	return latest.listResult(rows, nil)
}

func describeTopic(s *session, r *http.Request) (any, error) {
	name := r.FormValue("name")
	details, err := s.admin.TopicDetails(r.Context(), name)
	if err != nil {
		return nil, err
	}
	usage := s.admin.ReadUsage(r.Context(), details)
	// Only the configs can fail.
	topic, err := s.admin.DescribeTopic(r.Context(), details[name], usage, true /* allConfigs */)
	// A part carries its own error, so that the rest of the page still works.
	configs := valueOrError(documentConfigs(config.ScopeTopic, topic.Configs), err)
	// The configs are sent in their own part, with their documentation.
	topic.Configs = nil
	tiers, _ := tieradmin.Statuses(r.Context(), s.admin, name) // the page is useful without them
	replicas := s.admin.ReadReplicaHealth(r.Context(), details)
	owners := ownership.Find(r.Context(), s.admin, ownership.Query{Topics: []string{name}})
	return map[string]any{
		"topic":    topic,
		"label":    owners.Topics[name].Label(),
		"summary":  admin.SummarizeTopic(details[name], replicas),
		"moves":    listMoves(r.Context(), s.admin, name, replicas),
		"configs":  configs,
		"tiers":    tiers,
		"refusals": s.admin.TopicRefusals(r.Context(), details[name]),
	}, nil
}

// listMoves returns the reassignments of a topic by partition, as far as they can be listed.
func listMoves(
	ctx context.Context, cl *admin.Client, topic string, replicas admin.ReplicaHealth,
) map[int32]admin.Reassignment {
	moves := map[int32]admin.Reassignment{}
	if len(replicas.Adding(topic)) == 0 {
		return moves
	}
	all, _ := cl.ListReassignments(ctx) // the page is useful without them
	for tp, move := range all {
		if tp.Topic == topic {
			moves[tp.Partition] = move
		}
	}
	return moves
}

// countRecords takes the browser's offset from UTC in minutes, and optionally a range in Unix milliseconds. It reads
// tiered storage only on request.
func countRecords(s *session, r *http.Request) (any, error) {
	minutes, _ := strconv.Atoi(r.FormValue("zone"))
	zone := time.FixedZone("", minutes%(24*60)*60)
	q := admin.CountQuery{Topic: r.FormValue("name"), Until: time.Now().In(zone), IsLocal: r.FormValue("tiered") == ""}
	if span := r.FormValue("span"); span != "" {
		var from, until int64
		if _, err := fmt.Sscanf(span, "%d-%d", &from, &until); err != nil || from >= until {
			return nil, invalidf("invalid range of times %.40q", span)
		}
		q.From = time.UnixMilli(from)
		q.Until = time.UnixMilli(min(until, q.Until.UnixMilli())).In(zone)
	}
	return s.admin.CountOverTime(r.Context(), q)
}

// listTopicGroups returns the groups that have offsets or members in a topic, with their lag in it.
func listTopicGroups(s *session, r *http.Request) (any, error) {
	topic := r.FormValue("name")
	activity := s.history.latest(r.Context()).Activity
	groups, err := s.admin.ListGroups(r.Context(), nil /* states */, nil /* types */)
	groups = slices.DeleteFunc(groups, func(g admin.GroupSummary) bool { return isBookkeeping(g.Name) })
	rows := []groupRow{}
	for _, g := range groups {
		if slices.Contains(activity.TopicsOf(g.Name), topic) {
			rows = append(rows, newGroupRow(g, []string{topic}, activity))
		}
	}
	isUnread := func(g admin.GroupSummary) bool { return activity.Groups[g.Name].Next == nil }
	if err == nil && slices.ContainsFunc(groups, isUnread) {
		return incompleteList{rows: rows, warning: "the offsets of some groups are not known at the moment"}, nil
	}
	return listResult(rows, err)
}

type newTopic struct {
	Name        string
	Partitions  int32 // 0: the broker's default
	Replication int16 // 0: the broker's default
	Configs     map[string]string
	// RetentionTime and RetentionSize need a unit. They are empty for the broker's default.
	RetentionTime, RetentionSize string
}

func createTopic(ctx context.Context, s *session, req newTopic) (any, error) {
	o := admin.CreateTopicOptions{
		Partitions:  cmp.Or(req.Partitions, admin.BrokerDefault),
		Replication: cmp.Or(req.Replication, admin.BrokerDefault),
		Configs:     map[string]*string{},
	}
	for key, text := range req.Configs {
		value, err := admin.ParseConfigValue(key, text)
		if err != nil {
			return nil, err
		}
		o.Configs[key] = &value
	}
	for _, f := range []struct{ label, key, text string }{
		{"retention time", "retention.ms", req.RetentionTime},
		{"size per partition", "retention.bytes", req.RetentionSize},
	} {
		value, err := admin.ParseQuantity(f.label, f.key, f.text)
		switch {
		case err != nil:
			return nil, err
		case value == "":
		case o.Configs[f.key] != nil:
			return nil, invalidf("the form sets %s twice", f.key)
		default:
			o.Configs[f.key] = &value
		}
	}
	if _, err := s.admin.CreateTopics(ctx, []string{req.Name}, o); err != nil {
		return nil, err
	}
	// The browser opens the topic next, and the client may have cached that it does not exist. Retry
	// for up to two seconds.
	for range 20 {
		_, err := s.admin.FetchOffsetBounds(ctx, map[string][]int32{req.Name: {0}}, admin.ReadUncommitted)
		if statusOf(err) != http.StatusNotFound {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	return nil, nil
}

// deleteTopic returns a sentence that says whether the topic can be restored.
func deleteTopic(ctx context.Context, s *session, req deletion) (any, error) {
	topics := []string{req.Name}
	conflicts := ownership.FindDeletionConflicts(ctx, s.admin, topics)
	conflicts = append(conflicts, ownership.FindUseConflicts(ctx, s.admin, topics)...)
	if err := req.require(ownership.Risks(conflicts)); err != nil {
		return nil, err
	}
	details, _ := s.admin.TopicDetails(ctx, req.Name) // the deletion meets the same error
	if _, err := s.admin.DeleteTopics(ctx, topics, admin.DeleteTopicOptions{}); err != nil {
		return nil, err
	}
	message := "Deleted topic " + req.Name
	if listing, err := undelete.List(ctx, s.admin, req.Name); err == nil { // it needs DESCRIBE on the cluster
		message += listing.DescribeUndo(listing.DeletionOf(ident.TopicID(details[req.Name].ID)))
	}
	return message, nil
}

func listDeletedTopics(s *session, r *http.Request) (any, error) {
	return undelete.List(r.Context(), s.admin)
}

type deletedTopic struct {
	consent
	Name string
	ID   string // of the undelete.Deletion
}

// undeleteTopic restores a topic as `moldau topic undelete` does without flags. It returns a sentence for
// each part of the topic that is missing or was aborted.
func undeleteTopic(ctx context.Context, s *session, req deletedTopic) (any, error) {
	options := undelete.Options{ID: req.ID}
	restored, err := undelete.Restore(ctx, s.admin, []string{req.Name}, options)
	if errors.Is(err, undelete.ErrMayBeMissing) {
		if err := req.require([]string{err.Error()}); err != nil {
			return nil, err
		}
		options.AllowMissing = true
		restored, err = undelete.Restore(ctx, s.admin, []string{req.Name}, options)
	}
	if len(restored) == 0 {
		return nil, err
	}
	notes := restored[0].Deletion.Missing
	if err != nil { // some partitions are not ready yet
		notes = append(notes, err.Error())
	}
	for _, aborted := range restored[0].Aborted {
		notes = append(notes, aborted.String())
	}
	return notes, nil
}

type partitionCount struct {
	consent
	Name       string
	Partitions int // the new total
}

func addPartitions(ctx context.Context, s *session, req partitionCount) (any, error) {
	topics := []string{req.Name}
	conflicts, warning := ownership.FindGrowthConflicts(ctx, s.admin, topics, req.Partitions)
	risks := ownership.Risks(conflicts)
	for _, moved := range ownership.FindMovedKeys(ctx, s.admin, topics, req.Partitions) {
		risks = append(risks, moved.String())
	}
	if warning != "" {
		risks = append(risks, warning)
	}
	if err := req.require(risks); err != nil {
		return nil, err
	}
	return nil, s.admin.AddPartitions(ctx, topics, req.Partitions)
}

type replicaChange struct {
	consent
	Name      string
	Partition int32
	Replicas  []int32 // the first is the preferred leader
}

// changeReplicas starts the reassignment of one partition.
func changeReplicas(ctx context.Context, s *session, req replicaChange) (any, error) {
	if len(req.Replicas) == 0 { // PlanMove would change only the leader
		return nil, invalidf("a partition needs at least one replica")
	}
	plan, err := rebalance.PlanMove(ctx, s.admin, rebalance.MoveRequest{
		Topic:      req.Name,
		Partitions: []int32{req.Partition},
		Replicas:   req.Replicas,
		Force:      true, // the risks are then in the plan
	})
	if err != nil {
		return nil, err
	}
	if len(plan.Moves) == 0 && plan.Elections == 0 {
		return nil, admin.NoEffectf("partition %d already has these replicas", req.Partition)
	}
	if err := req.require(plan.Risks); err != nil {
		return nil, err
	}
	return nil, rebalance.StartMoves(ctx, s.admin, plan)
}

// trimTopic deletes all records of a topic. PlanTrim refuses internal topics.
func trimTopic(ctx context.Context, s *session, req deletion) (any, error) {
	plan, err := s.admin.PlanTrim(ctx, req.Name, nil /* all partitions */, admin.Position{Kind: admin.PositionEnd})
	if err != nil {
		return nil, err
	}
	if err := s.admin.CheckTrimPolicy(ctx, req.Name); err != nil {
		return nil, err
	}
	conflicts := ownership.FindDeletionConflicts(ctx, s.admin, []string{req.Name})
	if err := req.require(ownership.Risks(conflicts)); err != nil {
		return nil, err
	}
	return s.admin.DeleteRecords(ctx, plan)
}
