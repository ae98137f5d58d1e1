package sink

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"

	"github.com/moldau/moldau/iceberg/internal/rows"
	"github.com/moldau/moldau/iceberg/internal/warehouse"
)

// A file, its current row group and a page of each column are in memory while they are written.
const (
	targetFileBytes = 64 << 20
	rowGroupBytes   = 8 << 20
	pageBytes       = 256 << 10
)

func (s *session) loadOrCreateTable(ctx context.Context) (*table.Table, error) {
	t, err := s.tables.Load(ctx, s.Table)
	if errors.Is(err, catalog.ErrNoSuchTable) {
		if err := s.tables.Create(ctx, s.Table, s.definition()); err != nil {
			return nil, fmt.Errorf("create the table: %w", err)
		}
		t, err = s.tables.Load(ctx, s.Table)
	}
	if err != nil {
		return nil, fmt.Errorf("load the table: %w", err)
	}
	return t, nil
}

func (s *session) definition() warehouse.Definition {
	d := warehouse.Definition{
		Schema: rows.InitialSchema(),
		Spec:   iceberg.UnpartitionedSpec,
		Properties: iceberg.Properties{
			"format-version":                          "2",
			table.WriteTargetFileSizeBytesKey:         strconv.Itoa(targetFileBytes),
			table.ParquetRowGroupSizeBytesKey:         strconv.Itoa(rowGroupBytes),
			table.ParquetPageSizeBytesKey:             strconv.Itoa(pageBytes),
			table.ParquetDictSizeBytesKey:             strconv.Itoa(2 * pageBytes),
			table.ParquetCompressionKey:               "zstd", // Spark would fail to apply the level to gzip
			table.ParquetCompressionLevelKey:          "1",
			table.MetadataDeleteAfterCommitEnabledKey: "true",
			table.MetadataPreviousVersionsMaxKey:      "20",
		},
	}
	start := position{Topic: s.Topic, TopicID: s.topic.ID.String(), Upsert: s.Upsert}
	maps.Copy(d.Properties, start.properties())
	if !s.Upsert {
		timestamp, _ := d.Schema.FindFieldByName(rows.TimestampColumn) // it exists
		d.Spec = new(iceberg.NewPartitionSpec(iceberg.PartitionField{
			SourceIDs: []int{timestamp.ID},
			FieldID:   iceberg.PartitionDataIDStart,
			Name:      rows.TimestampColumn + "_day",
			Transform: iceberg.DayTransform{},
		}))
	}
	return d
}

// reload loads the table again. The session can continue if another engine has only maintained it.
func (s *session) reload(ctx context.Context) error {
	t, err := s.tables.Load(ctx, s.Table)
	if err != nil {
		return fmt.Errorf("load the table: %w", err)
	}
	before, now := s.table.Metadata(), t.Metadata()
	isSame := now.TableUUID() == before.TableUUID() &&
		now.CurrentSchema().ID == before.CurrentSchema().ID &&
		now.DefaultPartitionSpec() == before.DefaultPartitionSpec() &&
		encodedPosition(t) == encodedPosition(s.table)
	if !isSame {
		return warehouse.ErrConflict
	}
	s.table = t
	return nil
}

// A stage adds changes to a transaction.
type stage func(*table.Transaction) error

// transact commits changes, unless the table has got another snapshot meanwhile.
func (s *session) transact(ctx context.Context, changes stage) error {
	if err := s.reload(ctx); err != nil {
		return err
	}
	tx := s.table.NewTransaction()
	if err := tx.AssertRefSnapshotID(table.MainBranch); err != nil {
		return err
	}
	if err := changes(tx); err != nil {
		return err
	}
	t, err := tx.Commit(ctx)
	if err == nil {
		s.table = t
	}
	return err
}

// commit adds the batch and its position to the table atomically.
func (s *session) commit(ctx context.Context) error {
	if s.batch == nil && s.next.equals(s.stored) {
		return nil
	}
	s.next.Time = time.Now().UTC().Truncate(time.Millisecond)
	var cleanups []stage
	err := s.transact(ctx, func(tx *table.Transaction) error {
		added, err := s.finishBatch(ctx)
		if err != nil {
			return err
		}
		err = s.addSnapshot(ctx, tx, added)
		cleanups = s.planCleanups(ctx, added.replacedDeletes)
		for err == nil && len(cleanups) > 0 && s.Catalog == "" {
			err = cleanups[0](tx)
			cleanups = cleanups[1:]
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("commit: %w", err)
	}
	s.stored = s.next.clone()
	s.hasRenewedKeys = false
	if s.index != nil && s.batch != nil {
		s.index.snapshotID = currentSnapshotID(s.table)
		s.needsMerge = s.MaintenanceInterval > 0 && !s.hasMaintenanceFailed && s.index.isMostlyDeleted()
	}
	s.warnOfColumns()
	s.log.Info("committed", "records", s.records, "lag", s.stored.lag(s.topic))
	if s.invalid > 0 {
		s.log.Warn("kept records that do not fit; see the column _kafka_error", "records", s.invalid)
	}
	s.report(func(status *tableStatus) {
		status.Rows += s.records
		status.DeadLetters += s.invalid
	})
	s.reportProgress(true /* hasCommitted */)
	s.batch = nil
	s.account.setMemory(0)
	s.records, s.invalid = 0, 0
	return s.commitEach(ctx, cleanups)
}

func (s *session) finishBatch(ctx context.Context) (files, error) {
	if s.batch == nil {
		return files{}, nil
	}
	if err := s.budget.commits.Acquire(ctx, 1); err != nil {
		return files{}, err
	}
	defer s.budget.commits.Release(1)
	return s.batch.finish(ctx, s.table)
}

// planCleanups returns the snapshots that remove replaced delete files, and change no rows. iceberg-go
// 0.7.0 does that only in a rewrite, whose new files would get too old a sequence number.
func (s *session) planCleanups(ctx context.Context, deletes []iceberg.DataFile) []stage {
	if len(deletes) == 0 {
		return nil
	}
	cleanups := []stage{func(tx *table.Transaction) error {
		rewrite := tx.NewRewrite(s.next.properties())
		for _, file := range deletes {
			rewrite.DeleteFile(file)
		}
		return rewrite.Commit(ctx)
	}}
	// A rewrite reads all manifests twice, and each commit adds one.
	const commitsPerManifestMerge = 10
	s.rewrites++
	if s.rewrites%commitsPerManifestMerge == 0 {
		cleanups = append(cleanups, mergeManifests(ctx))
	}
	return cleanups
}

// commitEach is for catalogs, because Unity takes one snapshot at a time (apache/iceberg-python issue 3076).
func (s *session) commitEach(ctx context.Context, cleanups []stage) error {
	for _, cleanup := range cleanups {
		err := s.transact(ctx, func(tx *table.Transaction) error {
			if currentSnapshotID(s.table) != s.index.snapshotID {
				return warehouse.ErrConflict
			}
			return cleanup(tx)
		})
		if err != nil {
			return fmt.Errorf("remove replaced delete files: %w", err)
		}
		s.index.snapshotID = currentSnapshotID(s.table)
	}
	return nil
}

func currentSnapshotID(t *table.Table) int64 {
	if current := t.CurrentSnapshot(); current != nil {
		return current.SnapshotID
	}
	return 0
}

// addSnapshot adds one even without files, because only a new snapshot fails the commits of other copies.
func (s *session) addSnapshot(ctx context.Context, tx *table.Transaction, added files) error {
	if err := tx.SetProperties(s.next.properties()); err != nil {
		return err
	}
	if len(added.data) > 0 || len(added.deletes) > 0 {
		return tx.NewRowDelta(s.next.properties()).AddRows(added.data...).AddDeletes(added.deletes...).Commit(ctx)
	}
	schema, err := arrowSchema(s.table)
	if err != nil {
		return err
	}
	nothing, err := array.NewRecordReader(schema, nil /* records */)
	if err != nil {
		return err
	}
	return tx.Append(ctx, nothing, s.next.properties())
}

func arrowSchema(t *table.Table) (*arrow.Schema, error) {
	return table.SchemaToArrowSchemaWithOptions(t.Schema(), table.ArrowSchemaOptions{IncludeFieldIDs: true})
}
