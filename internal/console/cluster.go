package console

import (
	"context"
	"net/http"
	"slices"
	"strconv"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/admin"
	"github.com/moldau/moldau/internal/proto/config"
)

// problemsMax limits the partition problems in a response. The counts include all of them.
const problemsMax = 1000

func describeCluster(s *session, r *http.Request) (any, error) {
	var page struct {
		Info           admin.ClusterInfo          `json:"info"`
		Health         part[admin.Health]         `json:"health"`
		Conditions     map[string]int             `json:"conditions"` // partitions by condition
		Quorum         part[admin.Quorum]         `json:"quorum"`
		Reassignments  part[[]admin.Reassignment] `json:"reassignments"`
		Bytes          map[int32]int64            `json:"bytes"`  // by broker
		Groups         *int                       `json:"groups"` // nil if unknown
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
	page.Health = partOf(overview.Health, overview.HealthErr)
	page.Quorum = partOf(overview.Quorum, overview.QuorumErr)
	page.Reassignments = partOf(overview.Reassignments, overview.ReassignmentsErr)
	if latest.Committed != nil {
		page.Groups = new(len(latest.Committed))
	}
	for _, t := range latest.Topics {
		if t.IsInternal {
			page.InternalTopics++
		}
	}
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
	severity := admin.Conditions()
	slices.SortStableFunc(problems, func(a, b admin.PartitionProblem) int {
		return slices.Index(severity, a.Condition) - slices.Index(severity, b.Condition)
	})
	page.Health.Value.Partitions = problems[:min(len(problems), problemsMax)]
	return page, err
}

func describeBroker(s *session, r *http.Request) (any, error) {
	id, err := strconv.ParseInt(r.FormValue("id"), 10, 32)
	if err != nil {
		return nil, invalidf("invalid broker ID")
	}
	configs, err := s.admin.DescribeConfigs(r.Context(), kmsg.ConfigResourceTypeBroker,
		strconv.FormatInt(id, 10), nil /* keys */, true /* all */)
	return map[string]any{
		"configs": partOf(documentConfigs(config.ScopeBroker, configs), err),
		"restart": partOf(s.admin.CheckRestart(r.Context(), int32(id))),
		"logDirs": partOf(describeLogDirs(r.Context(), s, int32(id))),
	}, nil
}

// logDir is a log directory and the volume that holds it.
type logDir struct {
	Path        string   `json:"path"`
	Error       *problem `json:"error"`
	Cordoned    bool     `json:"cordoned"`
	Replicas    int      `json:"replicas"`
	Bytes       int64    `json:"bytes"`
	TotalBytes  int64    `json:"totalBytes"` // -1 if unknown
	UsableBytes int64    `json:"usableBytes"`
}

func describeLogDirs(ctx context.Context, s *session, broker int32) (dirs []logDir, err error) {
	described, err := s.kadm.DescribeBrokerLogDirs(ctx, broker, nil /* all topics */)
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

type documentedConfig struct {
	admin.ConfigEntry
	Doc string `json:"doc"`
}

func documentConfigs(scope config.Scope, entries []admin.ConfigEntry) []documentedConfig {
	documented := make([]documentedConfig, len(entries))
	for i, e := range entries {
		documented[i].ConfigEntry = e
		if key, ok := config.Lookup(scope, e.Key); ok {
			documented[i].Doc = key.Doc
		}
	}
	return documented
}

func cancelReassignments(s *session, r *http.Request) (any, error) {
	return s.admin.CancelReassignments(r.Context())
}
