package logmanager

import (
	"fmt"
	"slices"

	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/store/logdir"
)

// listedProblemsMax is the number of partitions that /healthz lists for each kind of problem.
const listedProblemsMax = 10

// Problems returns the reasons why the broker's storage is unhealthy, as lines for /healthz.
func (lm *Manager) Problems() []string {
	return describeProblems(lm.DescribeDirs(), lm.partitions.All(), lm.CleanerStatus(), lm.ScrubStatus())
}

// describeProblems lists the problems of the directories and partitions. scrubs has the findings of
// the scrubber, which verifies the checksums of segments in the background.
func describeProblems(
	dirs []DirInfo, hosted []*partition.Partition, cleaning CleanerStatus, scrubs ScrubStatus,
) (all []string) {
	for _, p := range dirProblems(dirs) {
		// Low space is only a warning, which SpaceWarnings reports.
		if p.Condition != wire.DirLowOnSpace {
			all = append(all, p.Message)
		}
	}
	hosted = slices.SortedFunc(slices.Values(hosted), partition.CompareByName)
	all = append(all, partitionProblems(hosted, "offline", func(p *partition.Partition) error {
		if p.IsOffline() {
			return p.Failure()
		}
		return nil
	})...)
	all = append(all, partitionProblems(hosted, "corrupt", (*partition.Partition).Corruption)...)
	all = append(all, compactionProblems(hosted, cleaning)...)
	for i, d := range scrubs.Corruptions {
		if i == listedProblemsMax {
			all = append(all, fmt.Sprintf("and %d more ranges in segments are corrupt", len(scrubs.Corruptions)-i))
			break
		}
		all = append(all, fmt.Sprintf("partition %s has corrupt records: %s", d.Partition, d.Reason))
	}
	return all
}

// StorageProblems returns the Problems and SpaceWarnings, except for offline and corrupt replicas.
func (lm *Manager) StorageProblems() []wire.StorageProblem {
	all := dirProblems(lm.DescribeDirs())
	hosted := slices.SortedFunc(slices.Values(lm.partitions.All()), partition.CompareByName)
	for _, message := range compactionProblems(hosted, lm.CleanerStatus()) {
		all = append(all, wire.StorageProblem{Condition: wire.NotFullyCompacted, Message: message})
	}
	return append(all, holdProblems(hosted)...)
}

// holdProblems describes the topics whose producers are refused because of a queue. hosted is sorted.
func holdProblems(hosted []*partition.Partition) (all []wire.StorageProblem) {
	for _, p := range hosted {
		topic := p.Name.Topic
		isListed := len(all) > 0 && all[len(all)-1].Topic == topic
		if isListed || len(p.HoldingQueues()) == 0 {
			continue
		}
		if refusal := p.HoldRefusal(p.LogDir().Space()); refusal != "" {
			message := fmt.Sprintf("the producers of topic %s are refused: %s", topic, refusal)
			all = append(all, wire.StorageProblem{Condition: wire.HeldByQueue, Topic: topic, Message: message})
		}
	}
	return all
}

// dirProblems describes the log directories that are offline, full or low on space.
func dirProblems(dirs []DirInfo) (all []wire.StorageProblem) {
	for _, d := range dirs {
		add := func(condition wire.StorageCondition, state string) {
			message := fmt.Sprintf("log directory %s is %s", d.Path, state)
			all = append(all, wire.StorageProblem{Condition: condition, Dir: d.AbsolutePath(), Message: message})
		}
		if d.Failure != nil {
			add(wire.DirOffline, fmt.Sprintf("offline: %v", d.Failure))
		}
		free := fmt.Sprintf("%d bytes of %d are free", d.Space.Free, d.Space.Total)
		switch {
		case d.Space.Level == partition.SpaceFull:
			add(wire.DirFull,
				fmt.Sprintf("full, produce requests are rejected: %s, %d are reserved", free, d.Space.Reserve))
		case d.Space.Level > partition.SpaceOK:
			add(wire.DirLowOnSpace,
				fmt.Sprintf("low on space: %s, produce requests are rejected below %d", free, d.Space.Reserve))
		}
	}
	return all
}

func compactionProblems(hosted []*partition.Partition, cleaning CleanerStatus) []string {
	return partitionProblems(hosted, "not fully compacted", func(p *partition.Partition) error {
		return cleaning.Incomplete[p]
	})
}

// partitionProblems returns a line for each of the first listedProblemsMax partitions for which
// check fails, and a count of the rest.
func partitionProblems(
	hosted []*partition.Partition, condition string, check func(*partition.Partition) error,
) (all []string) {
	n := 0
	for _, p := range hosted {
		err := check(p)
		if err == nil {
			continue
		}
		n++
		if n <= listedProblemsMax {
			all = append(all, fmt.Sprintf("partition %s is %s: %v", p.Name, condition, err))
		}
	}
	if n > listedProblemsMax {
		all = append(all, fmt.Sprintf("and %d more partitions are %s", n-listedProblemsMax, condition))
	}
	return all
}

// SpaceWarnings describes the log directories that may soon be full.
func (lm *Manager) SpaceWarnings() (all []string) {
	for _, p := range dirProblems(lm.DescribeDirs()) {
		if p.Condition == wire.DirLowOnSpace {
			all = append(all, p.Message)
		}
	}
	return all
}

// undecidedSetAsideLogs returns the records that were set aside, because they may be the last copy, and
// wait for an operator.
func (lm *Manager) undecidedSetAsideLogs() []logdir.SetAsideLog {
	return slices.DeleteFunc(lm.SetAsideLogs(), func(s logdir.SetAsideLog) bool {
		return !replica.Cause(s.Cause).NeedsOperator()
	})
}

// SetAsideWarnings describes the records that were set aside and wait for an operator. They are not
// among the Problems, because a restart would not help.
func (lm *Manager) SetAsideWarnings() (all []string) {
	logs := lm.undecidedSetAsideLogs()
	for i, s := range logs {
		if i == listedProblemsMax {
			return append(all, fmt.Sprintf("and %d more directories hold records that were set aside", len(logs)-i))
		}
		all = append(all, fmt.Sprintf("records of %s-%d were set aside in %s: %s; see 'moldau cluster set-aside'",
			s.Topic, s.Partition, s.Dir, replica.Cause(s.Cause).Describe()))
	}
	return all
}

// RecoveryProgress describes the progress of log recovery as a clause that starts with a comma. It
// returns "" if no bytes have been read.
func (lm *Manager) RecoveryProgress() string { return formatRecovery(lm.RecoveryStatus()) }

func formatRecovery(r RecoveryStatus) string {
	done := r.Read // bytes of the finished recoveries
	for _, recovery := range r.Active {
		done += recovery.Done
	}
	if done == 0 {
		return ""
	}
	text := fmt.Sprintf(", %s verified", mebibytes(done))
	for i, recovery := range r.Active {
		if i == listedRecoveriesMax {
			return text + fmt.Sprintf(" and of %d more logs", len(r.Active)-i)
		}
		sep := ", "
		if i == 0 {
			sep = "; now "
		}
		text += fmt.Sprintf("%s%s of %s of %s",
			sep, mebibytes(recovery.Done), mebibytes(recovery.Total), recovery.Partition)
	}
	return text
}

// listedRecoveriesMax is the number of recovering logs that /readyz lists.
const listedRecoveriesMax = 3

func mebibytes(n int64) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }
