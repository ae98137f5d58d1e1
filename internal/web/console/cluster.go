package console

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/ownership"
	"github.com/moldau/moldau/internal/client/rebalance"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/proto/ident"
)

// problemsMax limits the partition problems in a response. The counts include all of them.
const problemsMax = 1000

// laggingGroupsMax limits the groups on the overview.
const laggingGroupsMax = 5

func describeCluster(s *session, r *http.Request) (any, error) {
	var page struct {
		Info admin.ClusterInfo `json:"info"`
		// A part holds a value or the error that prevented it, so that the rest of the page still
		// works.
		Health         part[admin.Health]         `json:"health"`
		Conditions     map[string]int             `json:"conditions"` // partitions by condition
		Quorum         part[admin.Quorum]         `json:"quorum"`
		Reassignments  part[[]admin.Reassignment] `json:"reassignments"`
		Bytes          map[int32]int64            `json:"bytes"`  // by broker
		Groups         *int                       `json:"groups"` // nil if unknown
		LaggingGroups  []groupRow                 `json:"laggingGroups"`
		InternalTopics int                        `json:"internalTopics"`
	}
	ctx := r.Context()
	var overview admin.Overview
	var err error
	var wg sync.WaitGroup
	wg.Go(func() { overview, err = s.admin.Overview(ctx) })
	latest := s.history.latest(ctx)
	wg.Wait()
	page.Info = overview.Info
	page.Health = valueOrError(overview.Health, overview.HealthErr)
	page.Quorum = valueOrError(overview.Quorum, overview.QuorumErr)
	page.Reassignments = valueOrError(overview.Reassignments, overview.ReassignmentsErr)
	if latest.Groups != nil && !latest.LacksGroups {
		page.Groups = new(len(latest.Groups))
	}
	page.LaggingGroups = groupsByLag(latest.Activity, laggingGroupsMax)
	page.InternalTopics = ownership.Find(ctx, s.admin, ownership.Query{Topics: page.Info.TopicNames}).CountInternal()
	page.Bytes = map[int32]int64{}
	page.Conditions = map[string]int{}
	for broker, topics := range latest.Sizes {
		page.Bytes[broker] = 0
		for _, partitions := range topics {
			for _, size := range partitions {
				page.Bytes[broker] += size
			}
		}
	}
	problems := page.Health.Value.Partitions
	for _, p := range problems {
		page.Conditions[p.Condition]++
	}
	severity := admin.Conditions() // from offline to under-replicated
	slices.SortStableFunc(problems, func(a, b admin.PartitionProblem) int {
		return cmp.Or(slices.Index(severity, a.Condition)-slices.Index(severity, b.Condition),
			topicRank(a.Topic)-topicRank(b.Topic))
	})
	page.Health.Value.Partitions = problems[:min(len(problems), problemsMax)]
	return page, err
}

// topicRank sorts the many partitions of the internal topics after those of the users.
func topicRank(topic string) int {
	if ident.IsInternalTopic(topic) {
		return 1
	}
	return 0
}

func parseBrokerID(r *http.Request) (int32, error) {
	id, err := strconv.ParseInt(r.FormValue("id"), 10, 32)
	if err != nil {
		return 0, invalidf("invalid broker ID")
	}
	return int32(id), nil
}

func describeBroker(s *session, r *http.Request) (any, error) {
	id, err := parseBrokerID(r)
	if err != nil {
		return nil, err
	}
	ctx := r.Context()
	cluster, err := s.admin.ClusterInfo(ctx)
	if err != nil {
		return nil, err
	}
	at := slices.IndexFunc(cluster.Brokers, func(b admin.BrokerInfo) bool { return b.ID == id })
	if at < 0 {
		return nil, statusError{http.StatusNotFound, fmt.Errorf("broker %d does not exist", id)}
	}
	info := cluster.Brokers[at]
	page := map[string]any{"info": info, "controller": cluster.Controller}
	if info.StartedAt != nil {
		page["uptimeSeconds"] = time.Since(*info.StartedAt).Seconds()
	}
	if info.Fenced || info.Unreachable {
		return page, nil
	}
	configs, err := s.admin.DescribeConfigs(ctx, kmsg.ConfigResourceTypeBroker,
		strconv.Itoa(int(id)), nil /* keys */, true /* withDefaults */)
	page["configs"] = valueOrError(documentConfigs(config.ScopeBroker, configs), err)
	page["restart"] = valueOrError(s.admin.CheckRestart(ctx, id))
	page["logDirs"] = valueOrError(describeLogDirs(ctx, s, id))
	return page, nil
}

// logDir is a log directory and the volume that holds it.
type logDir struct {
	Path        string   `json:"path"`
	Error       *problem `json:"error"`
	Cordoned    bool     `json:"cordoned"` // gets no new replicas (KIP-1066)
	Replicas    int      `json:"replicas"`
	Bytes       int64    `json:"bytes"`
	TotalBytes  int64    `json:"totalBytes"` // -1 if unknown
	UsableBytes int64    `json:"usableBytes"`
}

func describeLogDirs(ctx context.Context, s *session, broker int32) (dirs []logDir, err error) {
	described, err := s.admin.Kadm.DescribeBrokerLogDirs(ctx, broker, nil /* all topics */)
	for _, d := range described.Sorted() {
		dir := logDir{
			Path:        d.Dir,
			Error:       describeError(d.Err),
			Cordoned:    d.IsCordoned,
			Bytes:       d.Size(),
			TotalBytes:  d.TotalBytes,
			UsableBytes: d.UsableBytes,
		}
		d.Topics.Each(func(kadm.DescribedLogDirPartition) { dir.Replicas++ })
		dirs = append(dirs, dir)
	}
	return dirs, err
}

func cancelReassignments(s *session, r *http.Request) (any, error) {
	return rebalance.CancelReassignments(r.Context(), s.admin)
}
