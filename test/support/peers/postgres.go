package peers

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/internal/testkit/process"
	"github.com/moldau/moldau/test/support/freeport"
)

// nobody is the user and the group that run PostgreSQL if the test runs as root, which it refuses.
const nobody = 65534

// Postgres is a PostgreSQL server on localhost. Every user can log in with any password.
type Postgres struct {
	Port int
	Dir  string // the data directory

	bin      string
	settings []string
	server   *process.Process
	log      process.Output
}

// StartPostgres runs PostgreSQL with logical decoding on a free port until the test ends. Each setting
// is "name=value". It is Debian's, or the conda-forge package in MOLDAU_TEST_POSTGRES_PACKAGE.
func StartPostgres(t Owner, settings ...string) *Postgres {
	t.Helper()
	ports, err := freeport.Reserve(1)
	if err != nil {
		t.Fatal(err)
	}
	p := &Postgres{
		Port:     ports[0],
		bin:      postgresPrograms(t),
		Dir:      postgresDirectory(t),
		settings: append([]string{"wal_level=logical"}, settings...),
	}
	initdb := p.command("initdb", "--username=postgres", "--auth=trust", "--no-sync", "--encoding=UTF8",
		"--no-locale", p.Dir)
	if out, err := initdb.CombinedOutput(); err != nil {
		t.Fatalf("initdb: %v\n%s", err, out)
	}
	p.startUntilCleanup(t)
	return p
}

// StartStandby runs a streaming standby of p. The settings add to those of p, and must have primary_conninfo.
func (p *Postgres) StartStandby(t Owner, settings ...string) *Postgres {
	t.Helper()
	ports, err := freeport.Reserve(1)
	if err != nil {
		t.Fatal(err)
	}
	standby := &Postgres{
		Port:     ports[0],
		bin:      p.bin,
		Dir:      postgresDirectory(t),
		settings: slices.Concat(p.settings, settings),
	}
	backup := standby.command("pg_basebackup", "--dbname", p.URL("postgres"), "--pgdata", standby.Dir,
		"--checkpoint=fast", "--no-sync", "--write-recovery-conf")
	if out, err := backup.CombinedOutput(); err != nil {
		t.Fatalf("pg_basebackup: %v\n%s", err, out)
	}
	standby.startUntilCleanup(t)
	return standby
}

func (p *Postgres) startUntilCleanup(t Owner) {
	t.Helper()
	t.Cleanup(func() {
		if p.server != nil {
			_ = p.server.Signal(syscall.SIGQUIT) // the immediate shutdown; fails only if it has exited
			p.server.Wait()
		}
	})
	p.Start(t)
}

// URL returns the connection string for a database, as the superuser.
func (p *Postgres) URL(database string) string {
	return fmt.Sprintf("postgres://postgres@127.0.0.1:%d/%s?sslmode=disable", p.Port, database)
}

// Program returns the path of a program such as pgbench.
func (p *Postgres) Program(name string) string { return filepath.Join(p.bin, name) }

// Start starts the server again after Kill, and waits until it has recovered.
func (p *Postgres) Start(t Owner) {
	t.Helper()
	port := strconv.Itoa(p.Port)
	args := []string{"-D", p.Dir, "-k", p.Dir, "-p", port}
	for _, setting := range p.settings {
		args = append(args, "-c", setting)
	}
	isReady := func() bool {
		// A server exits at once while a killed predecessor's processes still hold the shared memory.
		if p.server == nil || p.server.HasExited() {
			command := p.command("postgres", args...)
			command.Stderr = &p.log
			server, err := process.Start(command)
			if err != nil {
				t.Fatal(err)
			}
			p.server = server
		}
		return exec.Command(p.Program("pg_isready"), "-h", "127.0.0.1", "-p", port).Run() == nil
	}
	if !poll.Every(100 * time.Millisecond).Wait(isReady) {
		t.Fatalf("PostgreSQL did not start:\n%s", p.log.Tail())
	}
}

// Kill sends SIGKILL to all processes of the server. It requires Linux.
func (p *Postgres) Kill() {
	_ = p.server.Signal(syscall.SIGSTOP) // so that it starts no more processes
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", p.server.PID()))
	for child := range strings.FieldsSeq(string(children)) {
		if pid, err := strconv.Atoi(child); err == nil {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have exited
		}
	}
	p.server.Kill()
}

// command returns a command that runs as the owner of the data directory.
func (p *Postgres) command(program string, args ...string) *exec.Cmd {
	command := exec.Command(p.Program(program), args...)
	command.Dir = p.Dir
	if os.Geteuid() == 0 {
		command.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	}
	return command
}

func postgresPrograms(t Owner) (dir string) {
	t.Helper()
	if pkg := os.Getenv("MOLDAU_TEST_POSTGRES_PACKAGE"); pkg != "" {
		return filepath.Dir(Conda(t, pkg, "initdb"))
	}
	installed, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb") // the pattern is valid
	if len(installed) == 0 {
		SkipOrFail(t, errors.New("PostgreSQL not found: run apt-get install postgresql"))
	}
	return filepath.Dir(installed[len(installed)-1])
}

// postgresDirectory returns an empty data directory.
func postgresDirectory(t Owner) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "moldau-postgres-") // another user cannot enter the parent of t.TempDir
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) }) // best-effort cleanup
	if os.Geteuid() == 0 {
		if err := os.Chown(dir, nobody, nobody); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}
