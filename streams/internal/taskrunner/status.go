package taskrunner

// Status describes the state of an instance's assigned tasks.
type Status struct {
	Joined             bool     // the instance has an assignment, which may be empty
	Running, Restoring []TaskID // sorted
	Stuck              []TaskID // running tasks whose user code does not return
	Standby, WarmingUp []TaskID // sorted
	RemainingRecords   int64    // of the changelogs that are being restored or warmed up
}

// Status returns the current status. It is safe for concurrent use and does not wait for the
// workers.
func (i *Instance) Status() (s Status) {
	open := i.fetcher.tasks()
	s.Stuck = i.stuckTasks()
	i.mu.Lock()
	s.Joined, s.Standby, s.WarmingUp = i.mu.joined, i.mu.assigned.Standby, i.mu.assigned.WarmUp
	for _, t := range i.mu.assigned.Active {
		if open[t] {
			s.Running = append(s.Running, t)
		} else {
			s.Restoring = append(s.Restoring, t)
		}
	}
	i.mu.Unlock()
	lags := i.standbys.lags()
	for _, id := range s.WarmingUp {
		s.RemainingRecords += lags[id]
	}
	i.stats.mu.Lock()
	defer i.stats.mu.Unlock()
	for _, left := range i.stats.mu.restores {
		s.RemainingRecords += left.Load()
	}
	return s
}

// setAssigned records the assignment for Status.
func (i *Instance) setAssigned(joined bool, a assignment) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if !i.mu.draining {
		i.mu.joined, i.mu.assigned = joined, a
	}
}

// tasks returns the tasks that have input queues, which are the open ones.
func (r *Fetcher) tasks() map[TaskID]bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	open := make(map[TaskID]bool)
	for _, q := range r.mu.queues {
		open[q.task] = true
	}
	return open
}
