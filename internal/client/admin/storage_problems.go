package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/wire"
)

// storageProblems returns what the brokers report about their storage, one sentence each. Low disk space
// is only a warning.
func (cl *Client) storageProblems(ctx context.Context, brokers []int32) (problems, warnings []string) {
	for i, report := range collectReports(ctx, cl, brokers, adminop.ListStorageProblems) {
		for _, p := range report {
			sentence := fmt.Sprintf("broker %d: %s", brokers[i], p.Message)
			if p.Condition == wire.DirLowOnSpace {
				warnings = append(warnings, sentence)
			} else {
				problems = append(problems, sentence)
			}
		}
	}
	return problems, warnings
}

// explainRefusedWrites returns why a leader of a topic refuses its records for lack of space, or nil.
func (cl *Client) explainRefusedWrites(ctx context.Context, topic kadm.TopicDetail) error {
	var leaders []int32
	for _, p := range topic.Partitions {
		leaders = append(leaders, p.Leader)
	}
	leaders = slices.Compact(slices.Sorted(slices.Values(leaders)))
	for i, report := range collectReports(ctx, cl, leaders, adminop.ListStorageProblems) {
		for _, p := range report {
			if p.Condition == wire.DirFull || (p.Condition == wire.HeldByQueue && p.Topic == topic.Topic) {
				return fmt.Errorf("broker %d: %s", leaders[i], p.Message)
			}
		}
	}
	return nil
}

// addSpaceConditions sets Full and LowOnSpace. The free space does not tell them, because only a broker
// knows how much it reserves.
func (cl *Client) addSpaceConditions(ctx context.Context, dirs []LogDir) {
	var brokers []int32
	for _, d := range dirs {
		if !slices.Contains(brokers, d.Broker) {
			brokers = append(brokers, d.Broker)
		}
	}
	reports := collectReports(ctx, cl, brokers, adminop.ListStorageProblems)
	for i, d := range dirs {
		has := func(condition wire.StorageCondition) bool {
			return slices.ContainsFunc(reports[slices.Index(brokers, d.Broker)], func(p wire.StorageProblem) bool {
				return p.Dir == d.Path && p.Condition == condition
			})
		}
		dirs[i].Full = has(wire.DirFull)
		dirs[i].LowOnSpace = has(wire.DirLowOnSpace)
	}
}
