package postgres

import (
	"context"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/internal/testkit/process"
	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

func TestMain(m *testing.M) {
	// The tests mostly wait, for a group's session to expire or for a connector's next inspection. The
	// command line can still override this.
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	code := subject.Main(m)
	for _, cleanup := range slices.Backward(shared.cleanups) {
		cleanup()
	}
	os.Exit(code)
}

// quickBroker returns the configs with which a test's own broker lets a connector start at once.
func quickBroker() []string {
	return []string{
		"group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1",
	}
}

// shared is the server of the tests that neither kill nor reconfigure it.
var shared struct {
	sync.Mutex
	server   *peers.Postgres
	cleanups []func()
}

// packageOwner defers cleanups until all tests have ended.
type packageOwner struct{ *testing.T }

func (packageOwner) Cleanup(f func()) { shared.cleanups = append(shared.cleanups, f) }

func sharedServer(t *testing.T) *peers.Postgres {
	shared.Lock()
	defer shared.Unlock()
	if shared.server == nil {
		shared.server = peers.StartPostgres(packageOwner{t}, "fsync=off", "max_replication_slots=200",
			"max_wal_senders=100", "max_connections=200")
	}
	return shared.server
}

var rigs atomic.Int64

// patiently is the schedule for everything that a connector does.
var patiently = poll.Every(50 * time.Millisecond).For(2 * time.Minute)

// A rig is an empty database and a broker.
type rig struct {
	t          *testing.T
	name       string // of the database; unique, and valid for a connector or a topic
	bootstrap  string
	server     *peers.Postgres
	dsnFile    string
	connectors []*connector
}

func newRig(t *testing.T) *rig { return newRigOn(t, subject.Address(t), sharedServer(t)) }

func newRigOn(t *testing.T, bootstrap string, server *peers.Postgres) *rig {
	t.Helper()
	r := &rig{
		t:         t,
		name:      fmt.Sprintf("t%d_%d", os.Getpid(), rigs.Add(1)),
		bootstrap: bootstrap,
		server:    server,
		dsnFile:   filepath.Join(t.TempDir(), "dsn"),
	}
	// By default the new database goes through the WAL, which every source on this server must then read.
	create := "CREATE DATABASE " + r.name + " STRATEGY file_copy"
	if _, err := querySQL(t.Context(), server.URL("postgres"), create); err != nil {
		t.Fatal(err)
	}
	r.writeDSN(server.URL(r.name))
	return r
}

func (r *rig) writeDSN(dsn string) {
	if err := os.WriteFile(r.dsnFile, []byte(dsn), 0o600); err != nil {
		r.t.Fatal(err)
	}
}

// querySQL runs statements as one transaction on a new connection. It returns the rows of the last
// one, with | between columns, a newline between rows, and NULL for null.
func querySQL(ctx context.Context, url, sql string) (string, error) {
	conn, err := pgconn.Connect(ctx, url+"&timezone=UTC")
	if err != nil {
		return "", err
	}
	defer conn.Close(ctx)
	results, err := conn.Exec(ctx, sql).ReadAll()
	if err != nil || len(results) == 0 {
		return "", err
	}
	var lines []string
	for _, row := range results[len(results)-1].Rows {
		cells := make([]string, len(row))
		for i, cell := range row {
			cells[i] = string(cell)
			if cell == nil {
				cells[i] = "NULL"
			}
		}
		lines = append(lines, strings.Join(cells, "|"))
	}
	return strings.Join(lines, "\n"), nil
}

func (r *rig) query(sql string) string {
	r.t.Helper()
	rows, err := querySQL(r.t.Context(), r.server.URL(r.name), sql)
	if err != nil {
		r.t.Fatalf("%s: %v", sql, err)
	}
	return rows
}

func (r *rig) exec(sql string) {
	r.t.Helper()
	r.query(sql)
}

// connect returns a function that runs statements on one connection, so that a transaction can stay open.
func (r *rig) connect() (exec func(sql string)) {
	r.t.Helper()
	conn, err := pgconn.Connect(r.t.Context(), r.server.URL(r.name))
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { conn.Close(context.Background()) })
	return func(sql string) {
		r.t.Helper()
		if err := conn.Exec(r.t.Context(), sql).Close(); err != nil {
			r.t.Fatalf("%s: %v", sql, err)
		}
	}
}

// await waits until a query returns want. It fails at once if the last connector has exited.
func (r *rig) await(sql, want string) {
	r.t.Helper()
	patiently.UntilNoError(r.t, sql, func() error {
		hasExited := len(r.connectors) > 0 && r.connectors[len(r.connectors)-1].HasExited()
		got, err := querySQL(r.t.Context(), r.server.URL(r.name), sql)
		if err == nil && got != want {
			err = fmt.Errorf("got:\n%s\nwant:\n%s", got, want)
		}
		if err != nil && hasExited {
			r.t.Fatalf("the connector has exited; %s: %v", sql, err)
		}
		return err
	})
}

// run runs `moldau pg` with args and the rig's broker, and returns all its output.
func (r *rig) run(args ...string) (output string, code int) {
	r.t.Helper()
	stdout, stderr, code := subject.RunCommand(r.t, slices.Concat([]string{"pg", "-b", r.bootstrap}, args)...)
	return stdout + stderr, code
}

// connector is a running `moldau pg source` or `sink`.
type connector struct {
	*process.Process
	t      *testing.T
	output process.Output
}

// start runs `moldau pg` with args, the rig's broker and its database until the test ends.
func (r *rig) start(args ...string) *connector {
	r.t.Helper()
	c := &connector{t: r.t}
	all := slices.Concat([]string{"pg"}, args, []string{"-b", r.bootstrap, "--dsn-file", r.dsnFile})
	command := subject.NewCommand(r.t, context.Background(), all...)
	command.Stdout, command.Stderr = &c.output, &c.output
	var err error
	if c.Process, err = process.Start(command); err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() {
		c.Kill()
		if r.t.Failed() {
			r.t.Logf("output of %v:\n%s", args, c.output.Tail())
		}
	})
	r.connectors = append(r.connectors, c)
	return c
}

// stop shuts the connector down, so that its successor need not wait for its session to expire.
func (c *connector) stop() {
	c.t.Helper()
	if !c.Terminate(time.Minute) || c.Wait().ExitCode() != 0 {
		c.t.Fatal("the connector did not shut down cleanly")
	}
}

func (c *connector) awaitOutput(text string) {
	c.t.Helper()
	patiently.Until(c.t, "the connector prints "+text, func() bool {
		hasExited := c.HasExited()
		isPrinted := strings.Contains(c.output.String(), text)
		if hasExited && !isPrinted {
			c.t.Fatalf("the connector has exited without printing %q", text)
		}
		return isPrinted
	})
}

// freeze suspends the process until SIGCONT.
func (c *connector) freeze() {
	c.t.Helper()
	if err := c.Freeze(); err != nil {
		c.t.Fatal(err)
	}
}

// remedy returns the SQL that the connector has printed after a condition, up to the next sentence.
func (c *connector) remedy(condition string) string {
	c.t.Helper()
	match := regexp.MustCompile(regexp.QuoteMeta(condition) + `[^:]*: (.*?;)( If |\n)`).FindStringSubmatch(c.output.String())
	if match == nil {
		c.t.Fatalf("the connector has printed no remedy for %q", condition)
	}
	return match[1]
}

// awaitStop waits until the connector fails with a message that has all the texts.
func (c *connector) awaitStop(texts ...string) {
	c.t.Helper()
	patiently.Until(c.t, "the connector stops", c.HasExited)
	if code := c.Wait().ExitCode(); code != 1 {
		c.t.Fatalf("got exit code %d, want 1", code)
	}
	for _, text := range texts {
		c.awaitOutput(text)
	}
}

// awaitMetrics waits until the metrics of a connector with --metrics-address match a pattern.
func (c *connector) awaitMetrics(pattern string) {
	c.t.Helper()
	c.awaitOutput("/metrics")
	url := regexp.MustCompile(`http://\S+/metrics`).FindString(c.output.String())
	patiently.UntilNoError(c.t, "the metrics match "+pattern, func() error {
		response, err := http.Get(url)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if err == nil && !regexp.MustCompile(pattern).Match(body) {
			err = fmt.Errorf("got:\n%s", body)
		}
		return err
	})
}
