package connector

import (
	"context"
	"errors"
	"log/slog"
	"sync"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/env"
)

// RunShared is like Run for a connector whose copies all work, and divide the work among themselves. The copy
// that Run would make active reports for all, and calls inspect before each report. A copy that an error
// stops reports that itself.
func (r *Runner) RunShared(ctx context.Context, work func(context.Context) error, inspect func(context.Context)) error {
	return r.asMember(ctx, sharedHeartbeatInterval, func(m *member) error {
		r.resetStatus()
		r.isActive.Store(true)
		defer r.isActive.Store(false)
		working, stop := context.WithCancel(ctx)
		var joinErr error
		var reporter sync.WaitGroup
		reporter.Go(func() {
			defer stop()
			joinErr = r.reportDuringTerms(working, m, inspect)
		})
		err := r.retry(working, work)
		isFinished := err == nil && working.Err() == nil
		stop()
		reporter.Wait()
		_, isForeign := errors.AsType[foreignError](err)
		switch {
		case joinErr != nil:
			return joinErr
		case isForeign:
			return err
		case err != nil:
			inspect(ctx)
			r.reportError(admin.ConnectorStopped, err)
		case isFinished:
			inspect(ctx)
			r.Report(func(s *admin.ConnectorStatus) { s.State = admin.ConnectorFinished })
		case !m.isAssigned():
			return nil // another copy reports
		default:
			r.Report(func(s *admin.ConnectorStatus) { s.State = admin.ConnectorDown })
		}
		r.publish(context.WithoutCancel(ctx), m.client)
		return err
	})
}

func (r *Runner) reportDuringTerms(ctx context.Context, m *member, inspect func(context.Context)) error {
	for ctx.Err() == nil {
		term, err := m.awaitTerm(ctx, slog.New(slog.DiscardHandler)) // this copy does not stand by
		if term == nil {
			return err
		}
		var publisher sync.WaitGroup
		publisher.Go(func() {
			r.awaitStart(term)
			r.publishUntilDone(term, m.client)
		})
		for {
			inspect(term)
			if env.Sleep(term, env.RealClock{}, admin.ConnectorReportInterval/2) != nil {
				break
			}
		}
		publisher.Wait()
	}
	return nil
}

// awaitStart gives the work time to find that the name belongs to another connector.
func (r *Runner) awaitStart(ctx context.Context) {
	unchanged, cancel := r.whileStateLasts(ctx)
	defer cancel()
	if r.status().State == admin.ConnectorStarting {
		<-unchanged.Done()
	}
}
