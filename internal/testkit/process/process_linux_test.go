package process

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/testkit/poll"
)

// closedAddress refuses every connection.
const closedAddress = "127.0.0.1:0"

func startScript(t *testing.T, script string) (*Process, *Output) {
	t.Helper()
	var output Output
	command := exec.Command("sh", "-c", script)
	command.Stdout = &output
	p, err := Start(command)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	return p, &output
}

func TestTerminate(t *testing.T) {
	p, _ := startScript(t, "exec sleep 600")
	if !p.Terminate(time.Minute) || p.Wait().Success() {
		t.Error("SIGTERM did not end the process")
	}

	p, output := startScript(t, "trap '' TERM; echo ready; exec sleep 600")
	poll.Until(t, "the process ignores SIGTERM", func() bool { return output.Tail() == "ready\n" })
	if p.Terminate(time.Millisecond) || p.HasExited() {
		t.Error("a process that ignores SIGTERM has ended")
	}
}

func TestFreeze(t *testing.T) {
	p, _ := startScript(t, "while :; do :; done")
	for range 20 {
		if err := p.Freeze(); err != nil {
			t.Fatal(err)
		}
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.PID()))
		if !strings.Contains(string(status), "T (stopped)") {
			t.Fatalf("the process has not stopped: %v\n%s", err, status)
		}
		if err := p.Signal(syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
	}
	p.Kill()
	if p.Freeze() == nil {
		t.Error("a process that has exited was frozen")
	}
}

func TestAwaitPort(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	often := poll.Every(time.Millisecond)
	p, _ := startScript(t, "exec sleep 600")
	if err := p.AwaitPort(listener.Addr().String(), often); err != nil {
		t.Error(err)
	}
	if err := p.AwaitPort(closedAddress, often.For(0)); err == nil || !p.HasExited() {
		t.Errorf("after the timeout: got %v, exited: %t", err, p.HasExited())
	}
	if err := p.AwaitPort(closedAddress, often); err == nil || !strings.Contains(err.Error(), "exited") {
		t.Errorf("after the exit: got %v", err)
	}
}

func TestMemory(t *testing.T) {
	for _, field := range []MemoryField{Resident, PeakResident} {
		if size, err := Memory(os.Getpid(), field); err != nil || size < 1<<20 {
			t.Errorf("%s is %d bytes: %v", field, size, err)
		}
	}
}

func TestServeCommandInheritsNoConfig(t *testing.T) {
	for _, name := range []string{"MOLDAU_NODE_ID", "KAFKA_NODE_ID", "CLUSTER_ID", "OTHER"} {
		t.Setenv(name, "inherited")
	}
	inherited := slices.DeleteFunc(ServeCommand("moldau").Env, func(variable string) bool {
		return !strings.HasSuffix(variable, "=inherited")
	})
	if !slices.Equal(inherited, []string{"OTHER=inherited"}) {
		t.Errorf("the broker inherits %q", inherited)
	}
}
