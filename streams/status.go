package streams

import (
	"reflect"
	"time"

	"github.com/moldau/moldau/streams/internal/run"
)

// Status is how a process stands with its share of the work. Tasks are named as `moldau streams` names them: 1_0 is the first partition of the
// second sub-topology.
type Status struct {
	// Ready: the process has joined the others and works on every task that it was given. It may have been given none.
	Ready            bool
	Running          []string
	Restoring        []string // are given too, and wait for their stores
	RemainingRecords int64    // records of the changelogs that are being read for them
}

// Status is how the process stands now. But during Run it is the zero Status.
func (a *App) Status() Status {
	i := a.instance.Load()
	if i == nil {
		return Status{}
	}
	s := i.Status()
	return Status{Ready: s.Joined && len(s.Restoring) == 0, Running: taskNames(s.Running), Restoring: taskNames(s.Restoring), RemainingRecords: s.RemainingRecords}
}

func taskNames(tasks []run.TaskID) (names []string) {
	for _, t := range tasks {
		names = append(names, t.String())
	}
	return names
}

// statusPollInterval is how often is looked whether the Status has changed. So nothing that works has to tell of it, or waits for who is told.
const statusPollInterval = 100 * time.Millisecond

// watchStatus tells OnStatus of changes. The last one is that Run has ended.
func (a *App) watchStatus(done <-chan struct{}) {
	tick := time.NewTicker(statusPollInterval)
	defer tick.Stop()
	var reported Status
	for more := true; more; {
		select {
		case <-done:
			more = false
		case <-tick.C:
		}
		if current := a.Status(); !reflect.DeepEqual(current, reported) {
			reported = current
			a.config.OnStatus(current)
		}
	}
}
