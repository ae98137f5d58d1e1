package tier

import (
	"math"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// The objects that retention drops stay in the bucket for a period, so that a recent backup remains
// complete (docs/internals/set-aside.md). The remote log stores when they were dropped, because a wait that each new
// leader began again might never end.

// expiriesPerPeriod limits the entries of a remote log. Objects stay for at most one such part longer.
const expiriesPerPeriod = 12

// NothingKept is the result of KeptFrom if no dropped object must stay.
const NothingKept moldau.Offset = math.MaxInt64

// NextExpiries returns the expiries of log after retention has raised its start at now.
func NextExpiries(log *metadata.RemoteLog, now time.Time, period time.Duration) []staterecord.RemoteExpiry {
	if period == 0 {
		return nil
	}
	next := slices.Clone(recentExpiries(log, now, period))
	nowMs := now.UnixMilli()
	partMs := max(period.Milliseconds()/expiriesPerPeriod, 1)
	if last := len(next) - 1; last >= 0 && next[last].AtMs/partMs == nowMs/partMs {
		next[last].AtMs = nowMs
		return next
	}
	return append(next, staterecord.RemoteExpiry{From: log.Start(), AtMs: nowMs})
}

// KeptFrom returns the offset from which the dropped objects of log must still stay at now.
func KeptFrom(log *metadata.RemoteLog, now time.Time, period time.Duration) moldau.Offset {
	if recent := recentExpiries(log, now, period); len(recent) > 0 {
		return recent[0].From
	}
	return NothingKept
}

// IsKept reports whether the object of s must stay although log no longer has it.
func IsKept(log *metadata.RemoteLog, keptFrom moldau.Offset, s metadata.RemoteSegment) bool {
	return s.End > keptFrom && s.End <= log.Start()
}

func recentExpiries(log *metadata.RemoteLog, now time.Time, period time.Duration) []staterecord.RemoteExpiry {
	all := log.Expiries()
	for len(all) > 0 && isOver(all[0].AtMs, now, period) {
		all = all[1:]
	}
	return all
}

// isOver reports whether a period that began at startMs, in Unix milliseconds, has ended at now.
func isOver(startMs int64, now time.Time, period time.Duration) bool {
	return period == 0 || now.Sub(time.UnixMilli(startMs)) >= period
}
