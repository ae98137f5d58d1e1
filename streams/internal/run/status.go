package run

// Status is how an instance stands with the tasks that the group has given it.
type Status struct {
	Joined             bool     // it has its share of them, which may be empty
	Running, Restoring []TaskID // in their order
	RemainingRecords   int64    // records of the changelogs that are being read
}

// Status may be asked for at any time, and holds up nobody.
func (i *Instance) Status() (s Status) {
	open := i.fetcher.tasks()
	i.mu.Lock()
	s.Joined = i.mu.joined
	for _, t := range i.mu.assigned {
		if open[t] {
			s.Running = append(s.Running, t)
		} else {
			s.Restoring = append(s.Restoring, t)
		}
	}
	i.mu.Unlock()
	i.stats.mu.Lock()
	defer i.stats.mu.Unlock()
	for _, left := range i.stats.mu.restores {
		s.RemainingRecords += left.Load()
	}
	return s
}

// setAssigned notes what the group has given the instance.
func (i *Instance) setAssigned(joined bool, tasks []TaskID) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if !i.mu.draining {
		i.mu.joined, i.mu.assigned = joined, tasks
	}
}

// tasks are those that records are read for.
func (r *Fetcher) tasks() map[TaskID]bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	open := make(map[TaskID]bool)
	for _, q := range r.mu.queues {
		open[q.task] = true
	}
	return open
}
