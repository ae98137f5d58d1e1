package health

import (
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/proto/ident"
)

// load is what a disk does in one second.
type load struct {
	sync       time.Duration // of its writes, or 0 if it has none
	probe      time.Duration
	operations int64
}

var (
	quickDisk = load{sync: 2 * time.Millisecond, probe: 6 * time.Millisecond}
	slowDisk  = load{sync: 160 * time.Millisecond, probe: 400 * time.Millisecond}
)

func (l load) idle() load { return load{probe: l.probe} }

// verdictChanges runs three monitors and a detector for an hour, and returns the seconds in which broker 3 becomes a
// suspect or stops being one. A new controller takes over at the second failoverAt.
func verdictChanges(t *testing.T, failoverAt int, own, others func(second int, isSuspected bool) load) (changes []int) {
	t.Helper()
	start := time.Unix(1, 0)
	brokers := []Broker{{ID: 1}, {ID: 2}, {ID: 3}}
	monitors := []*Monitor{NewMonitor(time.Hour, start), NewMonitor(time.Hour, start), NewMonitor(time.Hour, start)}
	operations := []int64{1, 1, 1}
	var d Detector
	isSuspected := false
	for second := 1; second <= 3600; second++ {
		clock := time.Duration(second) * time.Second
		if second == failoverAt {
			d = Detector{}
		}
		for i, m := range monitors {
			l := []func(int, bool) load{others, others, own}[i](second, isSuspected)
			if d.Verdict().WantsProbe && (l.sync == 0 || l.probe < l.sync) {
				l.sync = l.probe
			}
			operations[i] += l.operations
			sample := DiskSample{Sync: l.sync, Counters: DiskCounters{Operations: operations[i]}}
			m.Observe(Sample{Disks: []DiskSample{{Sync: time.Millisecond}, sample}}, start.Add(clock))
			if d.Reported(brokers[i].ID, 0, Encode(m.Status().Report), clock) {
				d.Review(brokers, clock)
			}
		}
		for i, m := range monitors {
			m.Answered(ident.BrokerID(i+1), d.Verdict(), start.Add(clock))
		}
		if v := d.Verdict(); v.IsSick(1) || v.IsSick(2) {
			t.Fatalf("after %d s, the verdict is %+v", second, v)
		}
		if d.Verdict().IsOnlySlow(3) != isSuspected {
			isSuspected = !isSuspected
			changes = append(changes, second)
		}
	}
	return changes
}

func TestOnlyADiskThatStaysSlowerThanTheOthersIsSuspected(t *testing.T) {
	type pattern = func(second int, isSuspected bool) load
	always := func(l load) pattern { return func(int, bool) load { return l } }
	when := func(holds func(second int) bool, l, otherwise load) pattern {
		return func(second int, _ bool) load {
			if holds(second) {
				return l
			}
			return otherwise
		}
	}
	forAWhile := func(second int) bool { return second > 100 && second <= 400 }
	byWork := func(suspected, trusted load) pattern {
		return func(_ int, isSuspected bool) load {
			return map[bool]load{true: suspected, false: trusted}[isSuspected]
		}
	}
	busy := slowDisk
	busy.operations = 3000
	for name, c := range map[string]struct {
		own, others pattern
		failoverAt  int
		want        []int
	}{
		"slow for a while":        {own: when(forAWhile, slowDisk, quickDisk), others: always(quickDisk), want: []int{128, 431}},
		"beside idle disks":       {own: always(slowDisk), others: always(quickDisk.idle()), want: []int{31}},
		"idle once suspected":     {own: byWork(slowDisk.idle(), slowDisk), others: always(quickDisk), want: []int{31}},
		"with a new controller":   {own: always(slowDisk), others: always(quickDisk), failoverAt: 99, want: []int{31}},
		"beside checkpoints":      {own: always(slowDisk), others: when(func(s int) bool { return s%20 == 0 }, slowDisk, quickDisk), want: []int{39}},
		"slow only with its work": {own: byWork(quickDisk, slowDisk), others: always(quickDisk), want: []int{31, 62, 92, 153, 183, 304, 334, 575, 605, 1086, 1116, 2077, 2107}},
		"bursts":                  {own: when(func(s int) bool { return s%60 < 20 }, slowDisk, quickDisk), others: always(quickDisk)},
		"all slow":                {own: always(slowDisk), others: always(slowDisk)},
		"all slow, the rest idle": {own: always(slowDisk), others: always(slowDisk.idle())},
		"busy":                    {own: always(busy), others: always(quickDisk)},
		"only large syncs":        {own: always(load{sync: time.Second, probe: quickDisk.probe}), others: always(quickDisk)},
		"a hard disk among SSDs":  {own: always(load{sync: 12 * time.Millisecond}), others: always(load{sync: time.Microsecond})},
	} {
		if got := verdictChanges(t, c.failoverAt, c.own, c.others); !slices.Equal(got, c.want) {
			t.Errorf("%s: the verdict changes after %v s, want %v", name, got, c.want)
		}
	}
}

func TestSlowBrokerIsLeftAloneIfThatCannotHelp(t *testing.T) {
	quick, slow := Report{Sync: quickDisk.sync, Probe: quickDisk.probe}, Report{Sync: slowDisk.sync}
	hung := Report{Sync: quickDisk.sync, Disk: SlowDisk{Latency: time.Minute, For: time.Minute}}
	for name, reports := range map[string][]Report{"most are slow": {quick, slow, slow}, "another hangs": {quick, hung, slow}} {
		var d Detector
		for now := range time.Duration(100) {
			for i, r := range reports {
				d.Reported(ident.BrokerID(i+1), 0, Encode(r), now*time.Second)
			}
			d.Review([]Broker{{ID: 1}, {ID: 2}, {ID: 3}}, now*time.Second)
		}
		if d.Verdict().IsSick(3) {
			t.Errorf("%s: the verdict is %+v", name, d.Verdict())
		}
	}
}
