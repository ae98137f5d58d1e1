package sim

// markerPause holds back the transaction markers of a broker's coordinator, so that a snapshot of
// all partitions sees each transaction with all of its markers or none. A real broker blocks the
// writers, whereas the simulator must queue them.
type markerPause struct {
	paused   bool
	inFlight int      // writes that have started and are not complete
	queued   []func() // writes that wait for the end of the pause
}

// runWhenUnpaused calls write now, or when the pause ends. The write must decrement inFlight when
// it is complete.
func (p *markerPause) runWhenUnpaused(write func()) {
	if p.paused {
		p.queued = append(p.queued, write)
		return
	}
	p.inFlight++
	write()
}
