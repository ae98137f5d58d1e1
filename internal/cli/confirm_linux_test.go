package cli

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// terminalWith returns a terminal on which a line has been typed.
func terminalWith(t *testing.T, line string) *os.File {
	open := func(path string) *os.File {
		f, err := os.OpenFile(path, os.O_RDWR|unix.O_NOCTTY, 0)
		if err != nil {
			t.Skip("no pseudo-terminal:", err)
		}
		t.Cleanup(func() { f.Close() })
		return f
	}
	keyboard := open("/dev/ptmx")
	if err := unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetUint32(int(keyboard.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	terminal := open(fmt.Sprint("/dev/pts/", number))
	fmt.Fprintln(keyboard, line)
	return terminal
}

func TestTerminalIsAskedBeforeDataLoss(t *testing.T) {
	s, name := brokerShell(t)
	s.mustRun("", "queue", "create", name, "-p", "1", "--delay", "1d", "-c", "retention.ms=7d")
	s.mustRun("a", "produce", name, "--max-message-bytes", "64KiB")
	// An empty answer means that no question is expected.
	for _, step := range []struct{ command, answer string }{
		{"topic delete NAME", "n"},
		{"topic trim-prefix NAME --before end", "n"},
		{"topic alter NAME -c retention.ms=604799999", "n"},
		{"topic alter NAME -p 2", "n"},
		{"config set topic NAME cleanup.policy+=compact", "n"},
		{"config set broker log.retention.bytes=1GiB", "n"},
		{"queue delete NAME --force --delete-topics", "n"},
		{"topic alter NAME -c retention.ms=604800000", ""},
		{"topic alter dlq.NAME -p 2", ""},
		{"config set topic NAME retention.ms=2d --yes", ""},
		{"queue delete NAME --force", ""},
		{"topic delete NAME dlq.NAME", "y"},
		{"topic delete NAME --if-exists", ""},
	} {
		var stderr strings.Builder
		args := strings.Fields(strings.ReplaceAll(step.command, "NAME", name))
		code := Run(t.Context(), "", args, s.env, terminalWith(t, step.answer), io.Discard, &stderr)
		hasAsked := strings.Contains(stderr.String(), "[y/N]")
		if hasAsked != (step.answer != "") || (code == exitOK) == (step.answer == "n") {
			t.Fatalf("%s: exit code %d: %s", step.command, code, &stderr)
		}
	}
}

func TestTerminalIsAskedBeforeReplicasAreRemoved(t *testing.T) {
	s := newQueueShell(t, 2)
	s.do("topic create t -r 2")
	var stderr strings.Builder
	code := Run(t.Context(), "", strings.Fields("topic alter t -r 1"), s.env, terminalWith(t, "n"), io.Discard, &stderr)
	if code != exitFailed || !strings.Contains(stderr.String(), "t would have only 1 replica") {
		t.Errorf("exit code %d: %s", code, &stderr)
	}
	s.matchSteps([]step{{"topic describe t", exitOK, `replication +2`}})
}
