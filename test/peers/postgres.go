package peers

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/internal/testkit/process"
	"github.com/moldau/moldau/test/freeport"
)

// nobody is the user and the group that run PostgreSQL if the test runs as root, which it refuses.
const nobody = 65534

// StartPostgres runs Debian's PostgreSQL with logical decoding on a free port of localhost until the
// test ends, and returns the port. The user postgres can log in with any password.
func StartPostgres(t testing.TB) (port int) {
	t.Helper()
	installed, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb") // the pattern is valid
	if len(installed) == 0 {
		SkipOrFail(t, errors.New("PostgreSQL not found: run apt-get install postgresql"))
	}
	bin := filepath.Dir(installed[len(installed)-1])
	dir, attributes := postgresDirectory(t)

	initdb := exec.Command(filepath.Join(bin, "initdb"), "--username=postgres", "--auth=trust", "--no-sync", dir)
	initdb.Dir = dir
	initdb.SysProcAttr = attributes
	if out, err := initdb.CombinedOutput(); err != nil {
		t.Fatalf("initdb: %v\n%s", err, out)
	}

	ports, err := freeport.Reserve(1)
	if err != nil {
		t.Fatal(err)
	}
	portText := strconv.Itoa(ports[0])
	var log process.Output
	command := exec.Command(filepath.Join(bin, "postgres"), "-D", dir, "-k", dir, "-p", portText,
		"-c", "wal_level=logical")
	command.Dir = dir
	command.SysProcAttr = attributes
	command.Stderr = &log
	server, err := process.Start(command)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = server.Signal(syscall.SIGQUIT) // the immediate shutdown; fails only if it has exited
		server.Wait()
	})
	isReady := func() bool {
		return exec.Command(filepath.Join(bin, "pg_isready"), "-h", "localhost", "-p", portText).Run() == nil
	}
	if !poll.Every(100 * time.Millisecond).Wait(isReady) {
		t.Fatalf("PostgreSQL did not start:\n%s", log.Tail())
	}
	return ports[0]
}

// postgresDirectory returns an empty data directory, and the attributes of processes that own it.
func postgresDirectory(t testing.TB) (string, *syscall.SysProcAttr) {
	t.Helper()
	dir, err := os.MkdirTemp("", "moldau-postgres-") // another user cannot enter the parent of t.TempDir
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) }) // best-effort cleanup
	if os.Geteuid() != 0 {
		return dir, nil
	}
	if err := os.Chown(dir, nobody, nobody); err != nil {
		t.Fatal(err)
	}
	return dir, &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
}
