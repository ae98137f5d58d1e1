// Package poll lets a test wait for a condition that announces itself by no event:
//
//	poll.Until(t, "the segment is deleted", func() bool { return log.Start() > 0 })
//	poll.Every(time.Second).For(time.Hour).UntilNoError(t, "the cluster is healthy", checkHealth)
//
// The condition runs on the caller's goroutine, so it may fail the test if waiting has become
// pointless. Inside testing/synctest, the intervals and the timeout are in virtual time.
package poll

import "time"

// T is the part of testing.TB that this package uses. Programs that are not tests can thus import it.
type T interface {
	Helper()
	Fatalf(format string, args ...any)
}

// Schedule says how often and for how long a condition is checked. The first check is immediate. The
// wait ends only after a check: with its success, or with its failure after the timeout.
type Schedule struct {
	interval time.Duration // from the end of one check to the start of the next
	timeout  time.Duration
}

// Every returns a schedule with the given interval and a timeout of one minute.
func Every(interval time.Duration) Schedule {
	return Schedule{interval: interval, timeout: time.Minute}
}

// For returns the schedule with another timeout.
func (s Schedule) For(timeout time.Duration) Schedule {
	s.timeout = timeout
	return s
}

// Wait reports whether done returns true before the timeout.
func (s Schedule) Wait(done func() bool) bool {
	start := time.Now()
	for !done() {
		if time.Since(start) > s.timeout {
			return false
		}
		time.Sleep(s.interval)
	}
	return true
}

// Retry calls check until it returns nil. After the timeout it returns the last error.
func (s Schedule) Retry(check func() error) error {
	var err error
	s.Wait(func() bool {
		err = check()
		return err == nil
	})
	return err
}

// Until is like Wait, and fails the test after the timeout. goal completes "waiting until".
func (s Schedule) Until(t T, goal string, done func() bool) {
	t.Helper()
	if !s.Wait(done) {
		t.Fatalf("timed out after %v waiting until %s", s.timeout, goal)
	}
}

// UntilNoError is like Retry, and fails the test with the last error. goal completes "waiting until".
func (s Schedule) UntilNoError(t T, goal string, check func() error) {
	t.Helper()
	if err := s.Retry(check); err != nil {
		t.Fatalf("timed out after %v waiting until %s: %v", s.timeout, goal, err)
	}
}

// Until calls done every 5 ms until it returns true, and fails the test after a minute.
func Until(t T, goal string, done func() bool) {
	t.Helper()
	Every(5*time.Millisecond).Until(t, goal, done)
}
