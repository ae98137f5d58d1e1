package console

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
)

// The time for which a page reads a dead-letter topic to count a queue's dead letters. Beyond that,
// it shows an upper bound.
const (
	listCountBudget     = 100 * time.Millisecond
	describeCountBudget = time.Second
)

// listQueues, like the other handlers here, reads records. It therefore first acquires a turn of
// c.scans, which limits such reads and shares them fairly between users.
func (c *Console) listQueues(s *session, r *http.Request) (any, error) {
	release, err := acquire(r.Context(), c.scans, s.user)
	if err != nil {
		return nil, err
	}
	defer release()
	return listResult(queue.List(r.Context(), s.admin, time.Now(), listCountBudget))
}

func (c *Console) describeQueue(s *session, r *http.Request) (any, error) {
	release, err := acquire(r.Context(), c.scans, s.user)
	if err != nil {
		return nil, err
	}
	defer release()
	return queue.Describe(r.Context(), s.admin, r.FormValue("name"), time.Now(), describeCountBudget)
}

// redriveQuery asks for a redrive, which makes the dead letters of a queue deliverable again.
type redriveQuery struct {
	Name      string
	Max       int64   // 0: all
	Rate      float64 // 0: no limit
	Republish bool    // produce the copy of a record whose original is no longer in the log
	SkipGone  bool    // pass over such a record, unless it is republished
	DryRun    bool
}

// redriveOutcome has the progress of a redrive also if it has failed.
type redriveOutcome struct {
	queue.RedriveResult
	Error *problem `json:"error,omitempty"`
}

const (
	// redriveTime leaves time within requestTimeout to finish the last batch.
	redriveTime  = 10 * time.Second
	redriveBatch = 100
	// redriveReadBudget lets each request save some progress, however long the dead-letter topic is.
	redriveReadBudget = redriveTime / 5
)

// redrive works for at most redriveTime. The next request continues where it has stopped.
func (c *Console) redrive(ctx context.Context, s *session, q redriveQuery) (any, error) {
	if q.Max < 0 || q.Rate < 0 {
		return nil, invalidf("the number of records and the rate must not be negative")
	}
	ctx, cancel := context.WithTimeout(ctx, redriveTime)
	defer cancel()
	release, err := acquire(ctx, c.scans, s.user)
	if err != nil {
		return nil, err
	}
	defer release()
	judge := s.changes.Watch()
	result, err := queue.Redrive(ctx, s.admin, q.Name, queue.RedriveOptions{
		Rate:          q.Rate,
		BatchSize:     redriveBatch,
		Max:           q.Max,
		Republish:     q.Republish,
		SkipGone:      q.SkipGone,
		DryRun:        q.DryRun,
		Patience:      2 * time.Second, // with a queue that has no room for more
		ReadBudget:    redriveReadBudget,
		BoundedMemory: true, // stops at a record that is too large to republish from within the broker
	})
	if errors.Is(err, context.DeadlineExceeded) && result.Read > 0 && !errors.Is(err, admin.ErrUnknownOutcome) {
		err = nil // Remaining says how far it has come
	}
	if err != nil && result.Handled() == 0 {
		return nil, err
	}
	return redriveOutcome{RedriveResult: result, Error: describeError(judge(err))}, nil
}
