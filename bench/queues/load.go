package queues

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"time"

	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/internal/testkit/process"
)

// load is the running producer and consumers of one queue.
type load struct {
	broker  *broker
	clients *subject.Process
	pipe    *os.File
	counts  *bufio.Scanner // reads the clients' reports: the total acknowledged, one per line
	errors  *process.Output
}

// round is what happened between two samples.
type round struct {
	records              int64
	elapsed              time.Duration
	brokerCPU, clientCPU time.Duration
}

func (r round) rate() float64 { return float64(r.records) / r.elapsed.Seconds() }

func (r round) microsPerRecord(cpu time.Duration) float64 {
	return cpu.Seconds() * 1e6 / float64(r.records)
}

func (s *session) clientCommand(ctx context.Context, b *broker, queue string, args ...string) *exec.Cmd {
	common := []string{"-protocol", b.protocol, "-address", b.address, "-queue", queue}
	return exec.CommandContext(ctx, s.peersProgram, append(common, args...)...)
}

// startLoad starts the clients and waits for the first acknowledgement. The caller must stop them.
func (s *session) startLoad(ctx context.Context, b *broker, queue string) (*load, error) {
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	l := &load{broker: b, pipe: reader, counts: bufio.NewScanner(reader), errors: new(process.Output)}
	command := s.clientCommand(ctx, b, queue, "-consumers", strconv.Itoa(s.consumers))
	if b.name == moldau {
		command.Args = append(command.Args, "-member-limit", strconv.Itoa(s.memberLimit))
	}
	command.Stdout = writer
	command.Stderr = l.errors
	l.clients, err = subject.Run(command)
	_ = writer.Close() // the process has its own descriptor
	if err != nil {
		return nil, errors.Join(err, reader.Close())
	}
	if err := l.awaitMoreThan(0); err != nil {
		l.stop()
		return nil, err
	}
	return l, nil
}

func (l *load) stop() {
	l.clients.Kill()
	_ = l.pipe.Close() // it was only read
}

// awaitMoreThan waits until the consumers have acknowledged more than n records in all.
func (l *load) awaitMoreThan(n int64) error {
	for deadline := time.Now().Add(subject.RecoveryTimeout); time.Now().Before(deadline); {
		count, err := l.nextCount()
		if err != nil {
			return err
		}
		if count > n {
			return nil
		}
	}
	return errors.New("the consumers receive no records")
}

// nextCount waits for the next report of the clients.
func (l *load) nextCount() (int64, error) {
	if !l.counts.Scan() {
		<-l.clients.Exited()
		return 0, fmt.Errorf("the clients have stopped: %s", l.errors.Tail())
	}
	return strconv.ParseInt(l.counts.Text(), 10, 64)
}

// measure lets the load run for about d, or until a broker that has stalled makes progress.
func (l *load) measure(d time.Duration) (round, error) {
	first, err := l.sample()
	if err != nil {
		return round{}, err
	}
	start := time.Now()
	for time.Since(start) < d {
		if _, err := l.nextCount(); err != nil {
			return round{}, err
		}
	}
	if err := l.awaitMoreThan(first.records); err != nil {
		return round{}, err
	}
	last, err := l.sample()
	return round{
		records:   last.records - first.records,
		elapsed:   time.Since(start),
		brokerCPU: last.brokerCPU - first.brokerCPU,
		clientCPU: last.clientCPU - first.clientCPU,
	}, err
}

// sample returns the totals at the oldest unread report of the clients. That is current only if the
// reports have been read without a pause, so the calls of measure must follow each other directly.
func (l *load) sample() (total round, err error) {
	if total.records, err = l.nextCount(); err != nil {
		return total, err
	}
	if total.brokerCPU, err = l.broker.cpuTime(); err != nil {
		return total, err
	}
	total.clientCPU, err = l.clients.CPUTime()
	return total, err
}
