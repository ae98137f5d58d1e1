// Package sink writes the committed records of topics to Iceberg tables, exactly once.
//
// Each table has its own goroutine and Kafka client, so that its errors do not stop the others:
//
//  1. Load the table, and read the position from it.
//  2. Consume from there, and write files with unique names.
//  3. Commit the files with the new position, on condition that the table's snapshot has not changed.
//  4. After any error, delete nothing and go to 1.
//
// A table therefore reflects exactly the records below its position. Step 4 settles conflicts, stale
// copies of the sink and commits with an unknown outcome alike. See docs/internals/connectors.md.
package sink

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/moldau/moldau/iceberg/internal/rows"
	"github.com/moldau/moldau/iceberg/internal/warehouse"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/objectstore"
)

const (
	backoffMin, backoffMax = 100 * time.Millisecond, 10 * time.Second
	// stoppedBackoff is how often a stopped table checks whether an operator has removed the cause.
	stoppedBackoff = time.Minute
)

type sink struct {
	connector.IcebergOptions
	runner *connector.Runner
	budget *budget
	feeds  feedList
}

// A feed is one topic with its table. It has the state that outlives a session.
type feed struct {
	*sink
	connector.IcebergRoute
	declared  rows.Declarations
	log       *slog.Logger
	isMatched bool // by a pattern, so that it ends with its topic

	topic  connector.Topic // as of the last inspection
	stored position        // as of the last load or commit
	// target is an earlier value of topic. Once stored has reached it, the table is complete as of then.
	target          connector.Topic
	nextMaintenance time.Time
	nextOrphanScan  time.Time
	warnedColumns   []string
	misfit          error // why a conversion has failed, which each retry would write the table to find again

	hasMaintenanceFailed bool // in its last run
	// hasRenewedKeys is set if the store has refused the catalog's keys since the last commit.
	hasRenewedKeys bool

	mu struct {
		sync.Mutex
		status tableStatus
	}
}

// Run works or stands by until ctx ends, or returns an error that concerns all tables and needs an
// operator. With UntilEnd, it returns the errors of the tables.
func Run(ctx context.Context, runner *connector.Runner, options connector.IcebergOptions) error {
	s := &sink{IcebergOptions: options, runner: runner, budget: newBudget()}
	if _, err := rows.ParseDeclarations(s.Declarations); err != nil { // also those of topics that appear later
		return fmt.Errorf("--column: %w", err)
	}
	for _, route := range options.Routes {
		if _, err := s.addFeed(route); err != nil {
			return err
		}
	}
	if s.UntilEnd { // it must not stand by, and commits need no election to be safe
		return s.work(ctx)
	}
	runner.Metrics = s.writeMetrics
	runner.IsPermanent = isPermanent
	return runner.Run(ctx, s.work)
}

func isPermanent(err error) bool {
	return connector.IsPermanent(err) || objectstore.IsConfigError(err) ||
		errors.Is(err, objectstore.ErrArchived) || errors.Is(err, objectstore.ErrLocked)
}

func (s *sink) work(ctx context.Context) error {
	tables, err := s.openWarehouse(ctx)
	if err != nil {
		return err
	}
	defer tables.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var running sync.WaitGroup
	var results []*error
	start := func(f *feed) {
		result := new(error)
		results = append(results, result)
		running.Go(func() { *result = f.run(ctx, tables) })
	}
	for _, f := range s.feeds.all() {
		start(f)
	}
	if err := s.followPatterns(ctx, start); err != nil {
		cancel()
		running.Wait()
		return err
	}
	running.Wait()
	var errs []error
	for _, result := range results {
		errs = append(errs, *result)
	}
	return errors.Join(errs...)
}

func (s *sink) openWarehouse(ctx context.Context) (warehouse.Warehouse, error) {
	if s.Catalog != "" {
		return warehouse.OpenREST(ctx, s.Catalog, s.Warehouse, s.CatalogProperties,
			warehouse.WithEncryption(s.Encryption, s.KMSKey))
	}
	return warehouse.OpenDirectory(ctx, s.Warehouse, warehouse.WithEncryption(s.Encryption, s.KMSKey))
}

// run starts a new session after each error.
func (f *feed) run(ctx context.Context, tables warehouse.Warehouse) error {
	f.report(func(s *tableStatus) {
		s.State = string(admin.ConnectorStarting)
		s.completeAt = time.Now()
	})
	backoff := backoffMin
	for {
		start := time.Now()
		err := f.runSession(ctx, tables)
		if time.Since(start) > backoffMax {
			backoff = backoffMin
		}
		switch {
		case err == nil || ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, warehouse.ErrConflict):
			f.log.Info("continuing from the table's position", "cause", err.Error())
			backoff = backoffMin
		case f.Catalog != "" && errors.Is(err, objectstore.ErrCredentials) && !f.hasRenewedKeys:
			// Vended keys can expire while a file is open. Only if new ones fail too are they wrong.
			f.log.Info("loading the table again for new keys", "cause", err.Error())
			f.hasRenewedKeys = true
			backoff = backoffMin
		case f.isMatched && errors.Is(err, errNoTopic):
			f.log.Info("the topic was deleted, and its table stays", "topic", f.Topic)
			f.feeds.remove(f)
			f.reportTables()
			return nil
		case f.UntilEnd:
			return &admin.Error{Message: fmt.Sprintf("table %s: %v", f.Table, err), Hint: hintOf(err), Err: err}
		case isPermanent(err):
			f.reportError(admin.ConnectorStopped, err)
			backoff = stoppedBackoff
		default:
			f.reportError(admin.ConnectorRetrying, err)
		}
		if err := env.Sleep(ctx, env.RealClock{}, backoff/2+rand.N(backoff/2)); err != nil {
			return err
		}
		backoff = min(2*backoff, backoffMax)
	}
}
