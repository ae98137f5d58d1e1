package sink

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"github.com/moldau/moldau/iceberg/internal/warehouse"
)

const (
	// smallFileBytes is the size below which a data file is merged with others.
	smallFileBytes = targetFileBytes / 4
	// mergeFilesMin is the number of small files that are worth merging.
	mergeFilesMin = 5
	// tinyFileBytes is the size below which a file is merged even with much smaller ones.
	tinyFileBytes = 128 << 10
	// deletedShareMax is the part of its rows at whose deletion a data file is rewritten.
	deletedShareMax = 0.2
	// snapshotsMin are kept, because a query may still read one that has only just been replaced. As a
	// property of the table, this would turn off the expiry of Amazon S3 Tables.
	snapshotsMin = 10
	// mergeTimeMax ends the merging of further days, because the table gets no records meanwhile.
	mergeTimeMax = 5 * time.Minute
	// maintenanceWaitMax limits the wait for other tables. The table tries again after its next commit.
	maintenanceWaitMax = 5 * time.Second

	orphanScanInterval = 24 * time.Hour
	// orphanAgeMin protects the files of commits that are under way, also in other engines.
	orphanAgeMin = 3 * 24 * time.Hour
)

const refusalWarning = "the store refuses to delete old files, so they stay; " +
	"allow deletions, or add --no-maintenance if the catalog maintains the table"

// maintainIfDue runs between two batches, so ingestion can neither conflict with it nor starve it. A
// failure is only a warning, but a conflict is returned.
func (s *session) maintainIfDue(ctx context.Context) error {
	isDue := s.needsMerge || !time.Now().Before(s.nextMaintenance)
	s.needsMerge = false
	if s.MaintenanceInterval == 0 || !isDue {
		return nil
	}
	waiting, cancel := context.WithTimeout(ctx, maintenanceWaitMax)
	defer cancel()
	if s.UntilEnd {
		waiting = ctx
	}
	if hasTurn := s.budget.rewrites.Acquire(waiting, 1) == nil; !hasTurn {
		return nil
	}
	defer s.budget.rewrites.Release(1)
	err := s.maintain(ctx)
	s.nextMaintenance = time.Now().Add(s.MaintenanceInterval)
	if errors.Is(err, warehouse.ErrConflict) || ctx.Err() != nil {
		return err
	}
	s.reportMaintenance(err)
	return nil
}

func (s *session) reportMaintenance(failure error) {
	s.hasMaintenanceFailed = failure != nil
	warning := ""
	if refusal := s.tables.TakeRefusal(s.Table); failure != nil {
		cause, _, _ := strings.Cut(failure.Error(), "\n") // it may have a line for each file
		warning = "maintenance has failed: " + cause
		s.log.Warn("maintenance has failed", "error", cause, "retry_in", s.MaintenanceInterval)
	} else if refusal != nil {
		warning = refusalWarning
		if s.status().Warning != warning {
			s.log.Warn(warning, "error", refusal.Error())
		}
	}
	s.report(func(status *tableStatus) { status.Warning = warning })
}

// maintain uses a commit for each step. In one transaction, iceberg-go 0.7.0 commits them and then
// returns an error.
func (s *session) maintain(ctx context.Context) error {
	if err := s.transact(ctx, s.expireSnapshots); err != nil {
		return fmt.Errorf("expire snapshots: %w", err)
	}
	if err := s.mergeFiles(ctx); err != nil {
		return fmt.Errorf("merge small files: %w", err)
	}
	if err := s.transact(ctx, mergeManifests(ctx)); err != nil {
		return fmt.Errorf("merge manifests: %w", err)
	}
	// In a catalog, a renamed table can share its folder with a new one (apache/iceberg issue 7052).
	if s.Catalog != "" || time.Now().Before(s.nextOrphanScan) || !s.mayDeleteFiles() {
		return nil
	}
	s.nextOrphanScan = time.Now().Add(orphanScanInterval)
	if _, err := s.table.DeleteOrphanFiles(ctx, table.WithFilesOlderThan(orphanAgeMin)); err != nil {
		return fmt.Errorf("delete unreferenced files: %w", err)
	}
	return nil
}

func (s *session) mayDeleteFiles() bool {
	return s.table.Properties().GetBool(table.GCEnabledKey, table.GCEnabledDefault)
}

func (s *session) expireSnapshots(tx *table.Transaction) error {
	if !s.mayDeleteFiles() {
		return nil
	}
	properties := s.table.Properties() // the choices of the table's owner prevail
	keep := table.WithRetainLast(properties.GetInt(table.MinSnapshotsToKeepKey, snapshotsMin))
	if properties[table.MaxSnapshotAgeMsKey] != "" {
		return tx.ExpireSnapshots(keep)
	}
	return tx.ExpireSnapshots(keep, table.WithOlderThan(s.MaintenanceInterval))
}

func (s *session) mergeFiles(ctx context.Context) error {
	planned := s.table.MetadataLocation()
	tasks, err := planWholeFiles(ctx, s.table)
	if err != nil {
		return err
	}
	deadline := time.Now().Add(mergeTimeMax)
	var results []table.CompactionGroupResult
	var removed, added int
	users := countUsers(tasks)
	for _, group := range mergeGroups(tasks) {
		result, err := table.ExecuteCompactionGroup(ctx, s.table, group,
			table.WithCompactionScanConcurrency(1),
			table.WithCompactionArrowBatchSize(chunkRows(group.Tasks)),
			table.WithCompactionRecordBatchBufferSize(1),
		)
		if err != nil {
			return err
		}
		result.SafePosDeletes = exclusiveDeletes(group.Tasks, users)
		results = append(results, result)
		removed += len(result.OldDataFiles) + len(result.SafePosDeletes)
		added += len(result.NewDataFiles)
		if time.Now().After(deadline) {
			break
		}
	}
	if len(results) == 0 {
		return nil
	}
	err = s.transact(ctx, func(tx *table.Transaction) error {
		if s.table.MetadataLocation() != planned { // another engine may have deleted some of the rows
			return warehouse.ErrConflict
		}
		rewrite := tx.NewRewrite(iceberg.Properties{positionKey: encodedPosition(s.table)})
		for _, result := range results {
			rewrite.ApplyResult(result)
		}
		return rewrite.Commit(ctx)
	})
	if err == nil {
		s.log.Info("merged small files", "before", removed, "after", added)
	}
	return err
}

// exclusiveDeletes returns the delete files that no data file outside a group needs. iceberg-go would
// remove all those of the group, and so restore deleted rows.
func exclusiveDeletes(group []table.FileScanTask, users map[string]int) []iceberg.DataFile {
	inGroup := countUsers(group)
	return slices.DeleteFunc(table.CollectSafePositionDeletes(group), func(deletes iceberg.DataFile) bool {
		return inGroup[deletes.FilePath()] < users[deletes.FilePath()]
	})
}

// chunkRows returns the number of whole rows to read together. Each chunk has a fixed cost, but rows may
// be large documents that compress well.
func chunkRows(tasks []table.FileScanTask) int {
	const compressedBytes, least, most = 128 << 10, 256, 2048
	var count, bytes int64
	for _, task := range tasks {
		count += task.File.Count()
		bytes += task.File.FileSizeBytes()
	}
	return int(min(max(count*compressedBytes/max(bytes, 1), least), most))
}

// mergeGroups returns the files to rewrite in each partition.
func mergeGroups(tasks []table.FileScanTask) (groups []table.CompactionTaskGroup) {
	byPartition := map[string][]table.FileScanTask{}
	for _, task := range tasks {
		partition := fmt.Sprint(task.File.SpecID(), task.File.Partition())
		byPartition[partition] = append(byPartition[partition], task)
	}
	for partition, tasks := range byPartition {
		if chosen := chooseFiles(tasks); len(chosen) > 0 {
			groups = append(groups, table.CompactionTaskGroup{PartitionKey: partition, Tasks: chosen})
		}
	}
	return groups
}

// chooseFiles returns the files with many deleted rows, and small ones that would grow threefold. As in
// size-tiered compaction, a row is thus merged only a few times.
func chooseFiles(tasks []table.FileScanTask) (chosen []table.FileScanTask) {
	bytesOf := func(task table.FileScanTask) int64 { return task.File.FileSizeBytes() }
	var small []table.FileScanTask
	var total int64
	for _, task := range tasks {
		switch {
		case float64(countRows(task.DeleteFiles)) >= deletedShareMax*float64(task.File.Count()):
			chosen = append(chosen, task)
		case bytesOf(task) < smallFileBytes:
			small = append(small, task)
			total += bytesOf(task)
		}
	}
	slices.SortFunc(small, func(a, b table.FileScanTask) int { return cmp.Compare(bytesOf(b), bytesOf(a)) })
	for len(small) > 0 && bytesOf(small[0]) > max(total/3, tinyFileBytes) {
		total -= bytesOf(small[0])
		small = small[1:]
	}
	if len(chosen)+len(small) < mergeFilesMin {
		return chosen
	}
	return append(chosen, small...)
}

func mergeManifests(ctx context.Context) stage {
	return func(tx *table.Transaction) error {
		_, err := tx.RewriteManifests(ctx)
		return err
	}
}
