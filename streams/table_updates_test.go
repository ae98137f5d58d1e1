package streams

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// The generated topologies check that decisions get every update. These operators need not pay for that.
func TestUpdatesWithoutADecisionAreMerged(t *testing.T) {
	t.Parallel()
	always := func(_, _ string) bool { return true }
	b := NewBuilder()
	grouped := stringSource(b, "in").Filter(always).GroupByKey()
	grouped.Reduce(joinWithBar).Filter(always).ToStream().To("rows")
	windows := ReduceWindows(grouped, Tumbling(time.Hour, Grace(0)), joinWithBar)
	windows.ToStream().To("windows")
	SuppressUntilWindowCloses(windows).ToStream().Filter(func(Windowed[string], string) bool { return true })
	s := newTestApp(t, b, 1, "in", "rows", "windows")
	s.sendAll("in", "k=a@1 k=b@2 k=c@3")
	s.processAll()
	checkText(t, "the updates", fmt.Sprint(s.values("rows"), s.values("windows")), "[a|b|c] [a|b|c]")
}

// The credits pass a repartition topic. If the debits ran ahead of them, account a would seem overdrawn.
func TestDecisionOnJoinedTablesOfOneTopic(t *testing.T) {
	t.Parallel()
	define := func(repartitionsDebits bool) *Builder {
		b := NewBuilder()
		transfers := stringSource(b, "in")
		credits := GroupBy(transfers, func(_, payee string) string { return payee }).Count(Named("credits"))
		if repartitionsDebits {
			transfers = transfers.Repartition()
		}
		debits := transfers.GroupByKey().Count(Named("debits"))
		balances := JoinTables(credits, debits, func(in, out int64) string { return fmt.Sprint(in - out) })
		balances.ToStream().Filter(func(account, _ string) bool { return account == "a" }).To("out")
		return b
	}
	if _, err := define(false).Build(); !strings.Contains(fmt.Sprint(err), "call Repartition in the branch") {
		t.Errorf("got error %v", err)
	}
	s := newTestApp(t, define(true), 1, "in", "out")
	s.sendAll("in", "b=a@1 a=b@2 b=a@3 a=b@4")
	s.processAll()
	checkText(t, "the balances", fmt.Sprint(s.values("out")), "[0 1 0]")
}

func TestToFuncReceivesEveryUpdate(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	rows := stringSource(b, "in").ToTable(Materialized("rows"))
	rows.ToStream().ToFunc(func(r Record[string, string]) string { return r.Value })
	s := newTestApp(t, b, 1, "in", "bad", "good")
	s.sendAll("in", "k=bad@1 k=good@2")
	s.processAll()
	checkText(t, "the alerts", fmt.Sprint(s.values("bad")), "[bad]")
}
