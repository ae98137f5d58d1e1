package cluster

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/bench/subject"
)

const (
	// producersPerClient is how many producers run with each library and its settings. Their stalls
	// differ, because they depend on the moment at which a producer asks for metadata.
	producersPerClient = 3
	producerPartitions = 3 // one for each node
	writeInterval      = 20 * time.Millisecond

	confluentKafkaPackage = "confluent-kafka==2.17.0" // contains librdkafka
)

// producers are the producers of one library with the same settings. Each writes a record every
// writeInterval to the next partition, without waiting for earlier ones.
type producers interface {
	// run writes until stop is closed, and then waits for all acknowledgements. It adds each to waits.
	run(ctx context.Context, brokers []string, topic string, stop <-chan struct{}, waits *waits) error
}

// waits holds the longest time that a record of each producer has waited for its acknowledgement.
type waits struct {
	mu struct {
		sync.Mutex
		longest [producersPerClient]time.Duration
	}
}

func (w *waits) add(producer int, wait time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.longest[producer] = max(w.mu.longest[producer], wait)
}

// take returns the longest waits since its last call. That of a producer without an acknowledgement is 0.
func (w *waits) take() []time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	longest := slices.Clone(w.mu.longest[:])
	clear(w.mu.longest[:])
	return longest
}

// goProducers use franz-go with these options.
type goProducers []kgo.Opt

func (opts goProducers) run(
	ctx context.Context, brokers []string, topic string, stop <-chan struct{}, waits *waits,
) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	required := []kgo.Opt{kgo.SeedBrokers(brokers...), kgo.RecordPartitioner(kgo.ManualPartitioner())}
	var clients []*kgo.Client
	for range producersPerClient {
		client, err := kgo.NewClient(slices.Concat(required, []kgo.Opt(opts))...)
		if err != nil {
			return err
		}
		defer client.Close()
		clients = append(clients, client)
	}
	for n := int32(0); ; n++ {
		for i, client := range clients {
			start := time.Now()
			record := &kgo.Record{Topic: topic, Partition: n % producerPartitions, Value: make([]byte, 100)}
			client.Produce(ctx, record, func(_ *kgo.Record, err error) {
				if err != nil {
					fail(err)
				}
				waits.add(i, time.Since(start))
			})
		}
		select {
		case <-time.After(writeInterval):
		case <-stop:
			for _, client := range clients {
				_ = client.Flush(ctx) // fails only if ctx ends
			}
			return context.Cause(ctx)
		}
	}
}

// programProducers run in another process, which writes until its input ends.
//
// Its arguments are the topic, the numbers of partitions and of producers, the interval in milliseconds,
// and settings of the form KEY=VALUE. For each record, it prints a line with the producer's index and
// the wait in nanoseconds, or with an error.
type programProducers struct{ command, settings []string }

func (p programProducers) run(
	ctx context.Context, brokers []string, topic string, stop <-chan struct{}, waits *waits,
) error {
	numbers := strings.Fields(fmt.Sprint(producerPartitions, producersPerClient, writeInterval.Milliseconds()))
	settings := append([]string{"bootstrap.servers=" + strings.Join(brokers, ",")}, p.settings...)
	args := slices.Concat(p.command[1:], []string{topic}, numbers, settings)
	program := exec.CommandContext(ctx, p.command[0], args...)
	var log bytes.Buffer
	program.Stderr = &log
	input, err := program.StdinPipe()
	if err != nil {
		return err
	}
	output, err := program.StdoutPipe()
	if err != nil {
		return err
	}
	if err := program.Start(); err != nil {
		return err
	}
	var reading sync.WaitGroup
	var writeErr error
	reading.Go(func() { writeErr = readWaits(bufio.NewScanner(output), waits) })
	<-stop
	_ = input.Close() // Wait reports a program that has ended early
	reading.Wait()
	if err := program.Wait(); err != nil {
		return fmt.Errorf("%w: %s", err, &log)
	}
	return writeErr
}

// readWaits reads all lines of a program, and returns the first error among them.
func readWaits(lines *bufio.Scanner, waits *waits) (first error) {
	for lines.Scan() {
		var producer int
		var wait time.Duration
		if _, err := fmt.Sscan(lines.Text(), &producer, &wait); err == nil {
			waits.add(producer, wait)
		} else if first == nil {
			first = fmt.Errorf("a write has failed: %s", lines.Text())
		}
	}
	return errors.Join(first, lines.Err())
}

// installProducers prepares the programs for Java and librdkafka in dir, and returns their commands.
func installProducers(ctx context.Context, dir string) (java, python []string, err error) {
	root, err := subject.Root()
	if err != nil {
		return nil, nil, err
	}
	sources := filepath.Join(root, "bench", "cluster")
	classPath, err := subject.CompileStreamsApplication(ctx, filepath.Join(sources, "Producers.java"), dir)
	if err != nil {
		return nil, nil, err
	}
	venv := filepath.Join(dir, "venv")
	if err := runCommand("python3", "-m", "venv", venv); err != nil {
		return nil, nil, err
	}
	if err := runCommand(filepath.Join(venv, "bin", "pip"), "install", confluentKafkaPackage); err != nil {
		return nil, nil, err
	}
	java = []string{"java", "-Xmx128m", "-cp", classPath, "Producers"}
	python = []string{filepath.Join(venv, "bin", "python"), filepath.Join(sources, "producers.py")}
	return java, python, nil
}
