package record

import "github.com/moldau/moldau"

// earliestDate is a day in March 1973. A Unix time in seconds stays below it until the year 5138.
const earliestDate moldau.Timestamp = 1e11

// IsDated reports whether t can tell a record's age. It cannot if it is missing, or so low that the
// producer has probably counted seconds instead of milliseconds.
func IsDated(t moldau.Timestamp) bool { return t >= earliestDate }

// AgesFrom returns the time from which the age of some records counts. That is the highest of their
// timestamps if it IsDated, and otherwise the time at which the last of them was written.
func AgesFrom(highest, written moldau.Timestamp) moldau.Timestamp {
	if IsDated(highest) {
		return highest
	}
	return written
}

// RetainedFrom returns the time from which retention.ms counts. That is
// the later of the records' highest timestamp and the time at which the last of them was written. A
// time of writing far ahead of now comes from a wrong clock, and would stop retention until then.
func RetainedFrom(highest, written, now moldau.Timestamp) moldau.Timestamp {
	const clockErrorMaxMs = 60 * 60 * 1000
	if written > now+clockErrorMaxMs {
		return AgesFrom(highest, written)
	}
	return max(highest, written)
}
