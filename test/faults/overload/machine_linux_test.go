package overload

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/test/support/long"
	"github.com/moldau/moldau/test/support/subject"
	"github.com/moldau/moldau/test/support/volume"
)

func TestMain(m *testing.M) {
	volume.ServeIfAsked()
	os.Exit(subject.Main(m))
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func run(t *testing.T, program string, args ...string) string {
	t.Helper()
	out, err := exec.Command(program, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %v: %v: %s", program, args, err, out)
	}
	return strings.TrimSpace(string(out))
}

func writeFile(t *testing.T, path string, value any) {
	t.Helper()
	must(t, os.WriteFile(path, fmt.Append(nil, value), 0o700))
}

// Shell commands that change what a broker sees of its machine.
const (
	asItIs              = "true"
	withoutDiskCounters = "mount -t tmpfs none /sys/dev/block"
	// inSmallContainer shows the broker the files of a cgroup with containerMiB, which nothing enforces.
	inSmallContainer = `mount -t tmpfs none /proc
		mkdir /proc/self /proc/container
		echo 0::/ >/proc/self/cgroup
		echo 1 0 0:1 / /proc/container rw - cgroup2 cgroup2 rw >/proc/self/mountinfo
		echo 268435456 >/proc/container/memory.max`
	containerMiB = 256
)

func skipUnlessLongAsRoot(t *testing.T) {
	if !long.IsOn() {
		t.Skip("measures time; run it with make test-long PKG=faults/overload")
	}
	if os.Getuid() != 0 {
		t.Skip("SKIPPED, NOT TESTED: limiting a disk or the CPU needs root")
	}
}

// startCluster starts n nodes, each in a mount namespace in which the shell commands setup have run.
func startCluster(t *testing.T, n int, setup string, configs ...string) []*subject.Node {
	skipUnlessLongAsRoot(t)
	t.Setenv("GOMEMLIMIT", "")
	wrapper := filepath.Join(t.TempDir(), "moldau")
	writeFile(t, wrapper, fmt.Sprintf("#!/bin/sh\nexec unshare --mount sh -ec '%s; exec \"$@\"' - %q \"$@\"\n",
		setup, subject.NewCommand(t, t.Context()).Path))
	return subject.StartClusterOf(t, wrapper, n, append(configs,
		fmt.Sprint("default.replication.factor=", n),
		fmt.Sprint("min.insync.replicas=", min(n, 2)),
		"offsets.topic.num.partitions=3",
		"transaction.state.log.num.partitions=3")...)
}

// moveToOwnDisk restarts a node on a new disk, which has no limit yet.
func moveToOwnDisk(t *testing.T, node *subject.Node) *disk {
	d := mountDisk(t)
	node.Stop(t)
	dir := filepath.Join(d.dir, "data")
	run(t, "mv", node.Dir, dir)
	node.Dir = dir
	node.Restart(t)
	t.Cleanup(node.Kill) // before the disk is unmounted
	node.AwaitReady(t)
	return d
}

// limitCPU gives a node a CPU quota, and fails the test unless the node reaches it.
func limitCPU(t *testing.T, node *subject.Node, millicores int) {
	root, quotaFile := "/sys/fs/cgroup", "cpu.max"
	if _, err := os.Stat("/sys/fs/cgroup/cpu/cpu.cfs_quota_us"); err == nil { // version 1
		root, quotaFile = "/sys/fs/cgroup/cpu", "cpu.cfs_quota_us"
	}
	group, err := os.MkdirTemp(root, "moldau-test-")
	must(t, err)
	t.Cleanup(func() {
		if strings.Contains(run(t, "cat", filepath.Join(group, "cpu.stat")), "nr_throttled 0") {
			t.Error("the load has not used up the CPU quota")
		}
		node.Kill()
		must(t, os.Remove(group))
	})
	writeFile(t, filepath.Join(group, quotaFile), millicores*100) // microseconds in each 100 ms
	writeFile(t, filepath.Join(group, "cgroup.procs"), node.PID())
}

// overSlowLink returns an option with which all clients that have it share a bandwidth.
func overSlowLink(bytesPerSecond int64) kgo.Opt {
	link := new(bottleneck)
	return kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		nc, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return slowConn{Conn: nc, wait: func(n int) { link.pass(n, bytesPerSecond) }}, nil
	})
}

// bottleneck lets transfers pass one after the other.
type bottleneck struct {
	mu     sync.Mutex
	freeAt time.Time
}

func (b *bottleneck) pass(n int, bytesPerSecond int64) {
	b.mu.Lock()
	if earliest := time.Now().Add(-burst); b.freeAt.Before(earliest) {
		b.freeAt = earliest
	}
	b.freeAt = b.freeAt.Add(time.Duration(n) * time.Second / time.Duration(bytesPerSecond))
	end := b.freeAt
	b.mu.Unlock()
	time.Sleep(time.Until(end))
}

// slowConn calls wait for each piece that it transfers.
type slowConn struct {
	net.Conn
	wait func(n int)
}

const pieceBytes = 16 << 10

func (c slowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), pieceBytes)])
	c.wait(n)
	return n, err
}

func (c slowConn) Write(b []byte) (written int, _ error) {
	for piece := range slices.Chunk(b, pieceBytes) {
		c.wait(len(piece))
		n, err := c.Conn.Write(piece)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}
