package logtool

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/logdir"
)

// Repair is a plan to fix the findings of a Report.
type Repair struct {
	Logs []LogRepair `json:"logs"`
	// Lost is the number of offsets that the repair discards.
	Lost int64 `json:"lostOffsets"`
	// Undecided findings need the operator to choose a repair mode: to truncate at the corruption,
	// or to skip it. Unrepairable findings cannot be fixed by this package.
	Undecided    []Finding `json:"undecided"`
	Unrepairable []Finding `json:"unrepairable"`

	target *Target
}

// LogRepair is the part of a plan that concerns one log.
type LogRepair struct {
	Dir   string   `json:"dir"`
	Steps []string `json:"steps"`

	plan *RepairPlan
}

// PlanRepair plans the repair of a report's findings without modifying anything. If mode is empty,
// it plans only the steps that lose no records.
func (t *Target) PlanRepair(report *Report, mode RepairMode) (*Repair, error) {
	if report.Apache {
		return nil, fmt.Errorf("log directory %s was formatted by Apache Kafka, and Moldau does not change it",
			t.LogDir)
	}
	r := &Repair{target: t}
	// These findings concern the log directory itself, such as its checkpoint files. Only those of
	// its logs have repairs.
	for _, f := range report.Findings {
		if SeverityOf(f.Kind) != Harmless {
			r.Unrepairable = append(r.Unrepairable, f)
		}
	}
	for _, l := range report.Logs {
		if filepath.Base(l.Dir) == metadataDir && mode == RepairSkipCorrupt {
			for _, f := range l.Findings {
				if f.Kind.IsDataLoss() {
					return nil, fmt.Errorf("cannot skip entries in the metadata log %s; "+
						"restore the file from a copy, or use "+
						"--truncate to discard everything after the corruption", l.Dir)
				}
			}
		}
		plan := PlanLogRepair(t.fsys, l, mode)
		for _, f := range l.Findings {
			switch {
			case f.Kind.IsDataLoss() && plan.NeedsMode:
				r.Undecided = append(r.Undecided, f)
			case f.Kind == BadTopicID:
				t.planTopicID(plan, f, r)
			}
		}
		if len(plan.Steps) == 0 {
			continue
		}
		r.Lost += plan.Lost
		lr := LogRepair{Dir: l.Dir, plan: plan}
		for _, s := range plan.Steps {
			lr.Steps = append(lr.Steps, s.Description)
		}
		r.Logs = append(r.Logs, lr)
	}
	return r, nil
}

// planTopicID adds a step that rewrites partition.metadata from the manifest, the file that lists
// the log directory's partitions with their topic IDs.
func (t *Target) planTopicID(plan *RepairPlan, f Finding, r *Repair) {
	tp, _ := partitionOf(filepath.Dir(f.File))
	listed, _, err := logdir.ReadManifest(t.fsys, t.LogDir)
	id, ok := listed[tp]
	if err != nil || !ok {
		r.Unrepairable = append(r.Unrepairable, f)
		return
	}
	plan.Add(fmt.Sprintf("rewrite partition.metadata with topic id %v from %s", id, manifestName), func() error {
		return commitlog.WriteTopicID(t.fsys, filepath.Dir(f.File), id)
	})
}

// Apply repairs each log and updates its checkpoint entries. If it is interrupted, the directory
// can be verified and repaired again.
func (r *Repair) Apply() error {
	// The next start must recover and validate the repaired logs. LogDir is empty for a partition
	// directory outside of any log directory.
	if len(r.Logs) > 0 && r.target.LogDir != "" {
		// Both the clean shutdown marker and the saved broker epoch would claim that no write was
		// lost.
		if err := errors.Join(r.removeFromLogDir(cleanName), r.removeFromLogDir(logdir.EpochName)); err != nil {
			return err
		}
	}
	// This file lists the topics that sync every write. The broker would assume that they have lost
	// no acknowledged record.
	if r.Lost > 0 && r.target.LogDir != "" {
		if err := r.removeFromLogDir(logdir.SyncedTopicsName); err != nil {
			return err
		}
	}
	for _, l := range r.Logs {
		if err := r.apply(l); err != nil {
			return fmt.Errorf("repair %s: %w", l.Dir, err)
		}
		// After a crash here, the log disagrees with its old checkpoint entries, which the next
		// verification reports as a missing start or end.
		tp, ok := partitionOf(l.Dir)
		if !ok || r.target.LogDir == "" {
			continue
		}
		for c, to := range map[logdir.Checkpoint]*moldau.Offset{
			logdir.RecoveryPoints: l.plan.RecoveryPoint,
			logdir.LogStarts:      l.plan.LogStart,
		} {
			if to == nil {
				continue
			}
			if err := setOffset(r.target.fsys, r.target.LogDir, c, tp, *to); err != nil {
				return fmt.Errorf("repair %s: %w", l.Dir, err)
			}
		}
	}
	return nil
}

// apply repairs one log. If that loses records, it first marks the log, so that the broker replaces
// it with a copy of another replica when there is one.
func (r *Repair) apply(l LogRepair) error {
	if _, ok := partitionOf(l.Dir); ok && l.plan.Lost > 0 {
		if err := commitlog.MarkRepaired(r.target.fsys, l.Dir); err != nil {
			return err
		}
	}
	return l.plan.Apply()
}

// setOffset updates one entry of a checkpoint file. A recovery point is only ever lowered.
func setOffset(fsys env.FS, root string, c logdir.Checkpoint, tp moldau.TopicPartition, to moldau.Offset) error {
	m, err := logdir.ReadOffsets(fsys, root, c) // without the file, m is empty but not nil
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	current, hasEntry := m[tp]
	isLower := hasEntry && to < current
	if c == logdir.RecoveryPoints && !isLower {
		return nil
	}
	m[tp] = to
	return logdir.WriteOffsets(fsys, root, c, m)
}

// removeFromLogDir durably removes a file of the log directory, if it exists.
func (r *Repair) removeFromLogDir(name string) error {
	err := r.target.fsys.Remove(filepath.Join(r.target.LogDir, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return r.target.fsys.SyncDir(r.target.LogDir)
}
