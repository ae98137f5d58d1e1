package logins

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"sync/atomic"
	"time"
)

// floodVariable holds the flood, as JSON, in the environment of the process that runs it. In one process
// with the measured client, its goroutines and garbage would delay that client.
const floodVariable = "LOGINS_BENCHMARK_FLOOD"

// settleTime is the time for opening the connections, before the flood counts as held.
const settleTime = 4 * time.Second

// flood describes the clients without credentials.
type flood struct {
	Target        target        // the addresses of the node
	Idle, Failing int           // the numbers of idle connections and of failing clients on each port
	Patience      time.Duration // how long a failing client waits for its response
}

// start runs the flood in another process, and returns when it has settled. stop ends the process.
func (f flood) start(ctx context.Context) (stop func() (failuresPerSecond float64, err error), err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	spec, err := json.Marshal(f)
	if err != nil {
		return nil, err
	}
	command := exec.CommandContext(ctx, self, "logins")
	command.Env = append(os.Environ(), floodVariable+"="+string(spec))
	command.Stderr = os.Stderr
	input, err := command.StdinPipe()
	if err != nil {
		return nil, err
	}
	output, err := command.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := command.Start(); err != nil {
		return nil, err
	}
	time.Sleep(settleTime)
	return func() (failuresPerSecond float64, err error) {
		_ = input.Close() // fails if the process has ended, which Wait reports
		_, scanErr := fmt.Fscan(output, &failuresPerSecond)
		if err := errors.Join(command.Wait(), scanErr); err != nil {
			return 0, fmt.Errorf("the flood has failed: %w", err)
		}
		return failuresPerSecond, nil
	}, nil
}

// runFlood runs the flood until stdin ends, prints the failed logins per second and returns the exit
// code. Its goroutines end with the process.
func runFlood(spec string, stdin io.Reader, stdout, stderr io.Writer) int {
	var f flood
	if err := json.Unmarshal([]byte(spec), &f); err != nil {
		fmt.Fprintln(stderr, err)
		return 1
	}
	c, err := newClient(f.Target)
	if err != nil {
		fmt.Fprintln(stderr, err)
		return 1
	}
	ended := make(chan error, 1)
	for _, address := range []string{c.Kafka, c.Controller, c.HTTP} {
		for i := range f.Idle {
			go func() { ended <- holdIdle(address, i%2 == 1 /* startsHandshake */) }()
		}
	}
	var failures atomic.Int64
	for i := range f.Failing {
		mechanism := []string{plainMechanism, scramSHA256}[i%2]
		for _, logIn := range []func(context.Context, string) error{
			func(ctx context.Context, guess string) error { return c.logInWithSASL(ctx, mechanism, guess) },
			func(ctx context.Context, guess string) error { return c.logInToConsole(ctx, mechanism, guess) },
			func(ctx context.Context, _ string) error { return c.logInWithTLS(ctx, false /* hasCertificate */) },
		} {
			go func() { ended <- f.keepFailing(logIn, &failures) }()
		}
	}
	go func() {
		_, err := io.Copy(io.Discard, stdin)
		ended <- err
	}()
	time.Sleep(settleTime)
	start, settled := time.Now(), failures.Load()
	if err := <-ended; err != nil {
		fmt.Fprintln(stderr, err)
		return 1
	}
	fmt.Fprintln(stdout, float64(failures.Load()-settled)/time.Since(start).Seconds())
	return 0
}

// holdIdle keeps one connection open. With startsHandshake, it sends the beginning of a TLS record.
func holdIdle(address string, startsHandshake bool) error {
	for {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return fmt.Errorf("open an idle connection (is ulimit -n high enough?): %w", err)
		}
		if startsHandshake {
			// This is the header of a handshake record of 256 bytes, which never follow.
			_, _ = conn.Write([]byte{22, 3, 1, 1, 0}) // a failure also ends the read
		}
		_, _ = conn.Read(make([]byte, 1)) // until the node closes the connection
		_ = conn.Close()
	}
}

// keepFailing tries one wrong password after another.
func (f flood) keepFailing(logIn func(ctx context.Context, guess string) error, failures *atomic.Int64) error {
	for {
		ctx, cancel := context.WithTimeout(context.Background(), f.Patience)
		err := logIn(ctx, fmt.Sprint("guess-", time.Now().UnixNano()))
		cancel()
		if err == nil {
			return errors.New("a login without credentials has succeeded")
		}
		failures.Add(1)
	}
}
