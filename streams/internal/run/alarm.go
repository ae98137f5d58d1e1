package run

import "github.com/moldau/moldau"

// Alarm calls a function once time has come to where it is set, and then not before it is set again. One that follows the records' time is
// called before a record of that time or a later one is processed.
type Alarm struct {
	task      *Task
	node      string
	wallClock bool // else the time of the records
	at        moldau.Timestamp
	f         func(now moldau.Timestamp) error
}

// NewAlarm makes an alarm that is not set.
func (t *Task) NewAlarm(node string, wallClock bool, f func(now moldau.Timestamp) error) *Alarm {
	a := &Alarm{task: t, node: node, wallClock: wallClock, at: never, f: f}
	t.alarms = append(t.alarms, a)
	return a
}

// Set has the alarm ring at a time. Where that has come already, it rings once the current record is done.
func (a *Alarm) Set(at moldau.Timestamp) {
	a.at = at
	a.task.scheduleAlarms()
}

// scheduleAlarms finds out when stream time sets off the next alarm.
func (t *Task) scheduleAlarms() {
	t.nextAlarm = never
	for _, a := range t.alarms {
		if !a.wallClock {
			t.nextAlarm = min(t.nextAlarm, a.at)
		}
	}
}

// fireAlarms sets off the alarms whose time has come on the clock, or in the stream.
func (t *Task) fireAlarms(wallClock bool, now moldau.Timestamp) error {
	for _, a := range t.alarms {
		for a.wallClock == wallClock && a.at <= now { // once more where it has failed for one thing, and others are due
			a.at, t.wallClockFired = never, t.wallClockFired || wallClock
			if err := t.runCallback(a.node, a.f, now); err != nil {
				return err
			}
		}
	}
	t.scheduleAlarms()
	return nil
}

// Now is the time on the clock.
func (t *Task) Now() moldau.Timestamp { return t.worker.now }
