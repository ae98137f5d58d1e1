package taskrunner

import "github.com/moldau/moldau"

// missedRuns says where the records are that a lane has discarded, among those that the reader has
// searched. The other lanes get nothing new while they are fetched again, so that fetch should be short.
//
// A failed writer leaves a few batches, and then nothing until its task has moved. Knowing the largest
// gap is therefore enough to skip what the other writers have written meanwhile.
type missedRuns struct {
	end              moldau.Offset // follows the last record
	gapStart, gapEnd moldau.Offset // none of the records is in [gapStart, gapEnd)
}

// add notes a run that follows all earlier ones. The lane needs the records from the offset from.
func (m *missedRuns) add(run recordRun, from moldau.Offset) {
	start := max(m.end, from)
	remainingGap := m.gapEnd - max(m.gapStart, from)
	if run.first-start > remainingGap {
		m.gapStart = start
		m.gapEnd = run.first
	}
	m.end = run.last + 1
}

// next returns the lowest offset at or after from that may have a record of the lane. The reader has searched
// the offsets below searched.
func (m *missedRuns) next(from, searched moldau.Offset) moldau.Offset {
	switch {
	case from >= m.end:
		return max(from, searched)
	case from >= m.gapStart:
		return max(from, m.gapEnd)
	}
	return from
}

// skipOtherWriters advances a lane over the offsets that are known to have none of its records.
func (in *Input) skipOtherWriters() {
	// A record that names no writer may be from any, so no lane may pass it.
	unnamed := in.lanes[0]
	if unnamed.scanned < unnamed.missed.end {
		return
	}
	in.scanned = in.missed.next(in.scanned, in.split.scanned)
}
