package txn

import (
	"strings"
	"testing"
	"time"
)

// TestTransactionFromTheFutureTimesOut loads a transaction that a coordinator has started while its
// clock was ahead. It would otherwise hold back the last stable offset for days (KAFKA-8803).
func TestTransactionFromTheFutureTimesOut(t *testing.T) {
	s := newHarness(t)
	s.run("init x timeout=1m")
	s.run("add x 100/0 t-0")
	s.now = s.now.Add(-8 * 24 * time.Hour)
	s.run("reload")
	s.run("add x 100/0 t-1")
	if got := s.run("wait 59s"); got != "" {
		t.Fatalf("before the timeout:\n%s", got)
	}
	if got := s.run("wait 1s"); !strings.Contains(got, "PrepareAbort") {
		t.Fatalf("the transaction was not aborted:\n%s", got)
	}
}

func TestExpiryWaitsForAConfirmedTime(t *testing.T) {
	s := newHarness(t)
	confirmed := false
	s.cfg.Confirms = func(time.Time) bool { return confirmed }
	s.run("init x")
	s.run("reload")
	s.wait(s.cfg.Expiration + time.Hour)
	if s.m.byID["x"] == nil {
		t.Fatal("the transactional ID has expired at an unconfirmed time")
	}
	confirmed = true
	s.wait(expiryRetryInterval)
	if s.m.byID["x"] != nil {
		t.Fatal("the transactional ID has not expired")
	}
}
