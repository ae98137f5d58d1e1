package postgres

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/test/support/long"
	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

var pgbenchTables = []string{"pgbench_accounts", "pgbench_branches", "pgbench_tellers", "pgbench_history"}

// A pipeline copies the tables of pgbench from one server to another. A second sink appends the
// history's topic to a table without a key, where a record that is applied twice stays visible.
type pipeline struct {
	t                     *testing.T
	nodes                 []*subject.Node
	from, to              *rig
	source, sink, appends *connector
}

func (p *pipeline) startSource() {
	p.source = p.from.start("source", "bank", "--partitions", "3", "--tables", "public."+strings.Join(pgbenchTables, ",public."))
}

func (p *pipeline) startSinks() {
	p.sink = p.to.start("sink", "copy", "--topics", "bank.public."+strings.Join(pgbenchTables, ",bank.public."))
	p.appends = p.to.start("sink", "appends", "--topics", "bank.public.pgbench_history=appended", "--ignore-deletions")
}

func (r *rig) pgbench(ctx context.Context, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, r.server.Program("pgbench"), append(args, r.server.URL(r.name))...)
}

func newPipeline(t *testing.T, brokers, scale int) *pipeline {
	p := &pipeline{t: t}
	p.nodes = subject.StartCluster(t, brokers, fmt.Sprint("default.replication.factor=", brokers),
		"group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3")
	var addresses []string
	for _, node := range p.nodes {
		addresses = append(addresses, node.Address)
	}
	// A killed process loses nothing that it has written, so the servers need not sync.
	p.from = newRigOn(t, strings.Join(addresses, ","), peers.StartPostgres(t, "fsync=off"))
	p.to = newRigOn(t, p.from.bootstrap, peers.StartPostgres(t, "fsync=off"))
	for r, steps := range map[*rig]string{p.from: "dtGp", p.to: "dtp"} {
		if out, err := r.pgbench(t.Context(), "-i", "-I", steps, "-s", strconv.Itoa(scale)).CombinedOutput(); err != nil {
			t.Fatalf("pgbench: %v\n%s", err, out)
		}
		r.exec("ALTER TABLE pgbench_history ADD id bigserial PRIMARY KEY")
	}
	p.to.exec("CREATE TABLE appended (LIKE pgbench_history)")
	return p
}

// startLoad runs pgbench, again whenever its server was killed, until stop is called.
func (p *pipeline) startLoad() (stop func()) {
	ctx, cancel := context.WithCancel(p.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			p.from.pgbench(ctx, "-n", "-c", "2", "-R", "200", "-T", "3600").Run()
			time.Sleep(100 * time.Millisecond)
		}
	})
	p.t.Cleanup(running.Wait)
	return func() {
		cancel()
		running.Wait()
		p.from.await("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pgbench'", "0")
	}
}

// awaitAccountRecords waits until the source has written a small part of a first copy.
func (p *pipeline) awaitAccountRecords() {
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(p.from.bootstrap, ",")...),
		kgo.MetadataMinAge(10*time.Millisecond))
	if err != nil {
		p.t.Fatal(err)
	}
	defer client.Close()
	written := func() (sum int64) {
		ends, _ := kadm.NewClient(client).ListEndOffsets(p.t.Context(), "bank.public.pgbench_accounts")
		ends.Each(func(end kadm.ListedOffset) { sum += max(end.Offset, 0) })
		return sum
	}
	before := written()
	patiently.Until(p.t, "the source writes accounts", func() bool { return written() > before+1000 })
	p.t.Logf("killing with %d records of accounts", written())
}

// awaitProgress waits until a transaction that has not begun yet is in both sinks.
func (p *pipeline) awaitProgress() {
	last := p.from.query("SELECT coalesce(max(id), 0) FROM pgbench_history")
	for _, table := range []string{"pgbench_history", "appended"} {
		p.await(fmt.Sprintf("SELECT EXISTS (SELECT FROM %s WHERE id > %s)", table, last), "t")
	}
}

func (p *pipeline) await(sql, want string) {
	p.t.Helper()
	patiently.For(5*time.Minute).UntilNoError(p.t, sql, func() error {
		if p.source.HasExited() || p.sink.HasExited() || p.appends.HasExited() {
			p.t.Fatal("a connector has stopped")
		}
		if got := p.to.query(sql); got != want {
			time.Sleep(200 * time.Millisecond) // the queries scan whole tables
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return nil
	})
}

// faults returns the ways to kill a process and start it again.
func (p *pipeline) faults() []func() {
	restartServer := func(server *peers.Postgres) func() {
		return func() {
			server.Kill()
			server.Start(p.t)
		}
	}
	return []func(){
		func() {
			p.source.Kill()
			p.startSource()
		},
		func() {
			p.sink.Kill()
			p.appends.Kill()
			p.startSinks()
		},
		restartServer(p.from.server),
		restartServer(p.to.server),
		func() {
			node := p.nodes[rand.N(len(p.nodes))]
			node.Kill()
			node.Restart(p.t)
			node.AwaitReady(p.t)
		},
	}
}

// freezeSource lets a standby take over from a frozen source, which then resumes.
func (p *pipeline) freezeSource() {
	frozen := p.source
	frozen.freeze()
	p.startSource()
	p.source.awaitOutput("this copy is active")
	p.awaitProgress()
	frozen.Signal(syscall.SIGCONT)
	frozen.awaitOutput("no longer the active copy")
	p.awaitProgress()
	frozen.stop()
}

func TestPgbenchWithKills(t *testing.T) {
	t.Parallel()
	kills, killsInCopy, brokers, scale := 5, 1, 1, 1
	if long.IsOn() {
		kills, killsInCopy, brokers, scale = 50, 5, 3, 3
	}
	p := newPipeline(t, brokers, scale)
	stopLoad := p.startLoad()
	p.startSource()
	p.startSinks()
	faults := p.faults()

	for _, kill := range faults[:killsInCopy] {
		p.awaitAccountRecords()
		kill()
	}
	p.await("SELECT count(*) FROM pgbench_accounts", strconv.Itoa(scale*100_000))
	patiently.Until(t, "the first copy is complete", func() bool {
		output, _ := p.from.run("status", "bank")
		return strings.Contains(output, "running, reported")
	})
	lastCopied := p.from.query("SELECT coalesce(max(id), 0) FROM pgbench_history")

	for i := killsInCopy; i < kills; i++ {
		if long.IsOn() && rand.N(3) > 0 { // otherwise the kill hits the recovery from the previous one
			p.awaitProgress()
		}
		faults[i%len(faults)]()
	}
	p.awaitProgress()
	if long.IsOn() {
		p.freezeSource()
	}
	stopLoad()

	const digest = "SELECT count(*), sum(hashtextextended(t::text, 0)) FROM %s t WHERE %s"
	for _, table := range pgbenchTables {
		query := fmt.Sprintf(digest, table, "true")
		p.await(query, p.from.query(query))
	}
	streamed := p.from.query(fmt.Sprintf(digest, "pgbench_history", "id > "+lastCopied))
	p.await(fmt.Sprintf(digest, "appended", "id > "+lastCopied), streamed)
	t.Logf("%d kills; count and digest of the streamed history: %s", kills, streamed)
}

// TestRevenueExample follows the example of docs/develop/postgres/pipeline.md.
func TestRevenueExample(t *testing.T) {
	t.Parallel()
	if !long.IsOn() {
		t.Skip("run make test-long")
	}
	shop, reports := newRig(t), newRig(t)
	shop.runExampleSQL("revenue/shop.sql")
	reports.runExampleSQL("revenue/reports.sql")
	_, stderr, code := subject.RunCommand(t, "topic", "create", "revenue", "-c", "cleanup.policy=compact", "-b", shop.bootstrap)
	if code != 0 {
		t.Fatal(stderr)
	}
	shop.start("source", "shop", "--tables", "public.orders")
	patiently.Until(t, "the source works", func() bool {
		_, code := shop.run("status", "shop")
		return code == 0
	})
	shop.startExample("revenue")
	reports.start("sink", "reports", "--topics", "revenue")

	const query = "SELECT * FROM revenue ORDER BY hour"
	reports.await(query, "2026-03-01 09:00:00+00|2|2000\n2026-03-01 10:00:00+00|1|500")
	shop.exec("UPDATE orders SET cents = 1000 WHERE id = 2; DELETE FROM orders WHERE id = 3")
	reports.await(query, "2026-03-01 09:00:00+00|2|2200")
}
