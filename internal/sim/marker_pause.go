package sim

// markerPause stands in for the barrier of transactions.MarkerWriter, which blocks.
type markerPause struct {
	paused   bool
	inFlight int
	queued   []func()
}

// enter calls write now, or when the pause ends. The write must decrement inFlight when it is complete.
func (p *markerPause) enter(write func()) {
	if p.paused {
		p.queued = append(p.queued, write)
		return
	}
	p.inFlight++
	write()
}
