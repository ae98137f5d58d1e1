package syncplan

import (
	"testing"
	"time"
)

func TestVerdictFollowsTheDisk(t *testing.T) {
	const us, ms = time.Microsecond, time.Millisecond
	var d Disk
	at := now
	for _, step := range []struct {
		name        string
		after, took time.Duration // without took, there is no commit
		bytes       int64
		isQuick     bool
		syncsAtOnce int
	}{
		{name: "unknown", syncsAtOnce: SyncsMax},
		{name: "a cloud volume", took: 600 * us, bytes: 4096, syncsAtOnce: SyncsMax},
		{name: "a large write", took: 600 * us, bytes: 256 << 10, isQuick: true, syncsAtOnce: quickSyncsMax},
		{name: "a wait for a processor", after: 400 * ms, took: 4 * ms, isQuick: true, syncsAtOnce: quickSyncsMax},
		{name: "expired", after: 100 * ms, syncsAtOnce: quickSyncsMax},
		{name: "a small write", took: 100 * us, bytes: 4096, isQuick: true, syncsAtOnce: quickSyncsMax},
		{name: "a stall", after: 80 * ms, took: 80 * ms, syncsAtOnce: quickSyncsMax},
		{name: "recovered", took: 100 * us, isQuick: true, syncsAtOnce: quickSyncsMax},
		{name: "slow for long", after: quickSyncsFor, took: ms, syncsAtOnce: SyncsMax},
	} {
		at = at.Add(step.after)
		if step.took > 0 {
			d = d.After(Commit{Bytes: step.bytes, Duration: step.took}, at)
		}
		if d.IsQuick(at) != step.isQuick || d.SyncsAtOnce(at) != step.syncsAtOnce {
			t.Errorf("%s: quick is %t, with %d syncs at once", step.name, d.IsQuick(at), d.SyncsAtOnce(at))
		}
	}
}
