package scaleout

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/bench/subject"
)

const (
	instances    = 4
	tickInterval = 100 * time.Millisecond
	// The application has settled once nothing has moved, and no record has waited for more than
	// settledDelayMax, for settleTime. That is longer than the interval between heartbeats.
	settleTime      = 6 * time.Second
	settledDelayMax = time.Second
	runTimeout      = 10 * time.Minute
)

type outcome struct {
	pause     time.Duration // the longest that a record has waited
	duration  time.Duration // until the last task has moved
	imbalance int           // the most stateful tasks of any instance, minus the fewest
}

// application is one run of ScaleOut.java, a Kafka Streams application with several instances.
type application struct {
	*options
	broker *subject.Subject
	name   string
	fail   context.CancelCauseFunc
	work   sync.WaitGroup

	mu struct {
		sync.Mutex
		tasks        [instances]int // the stateful tasks that each instance is processing
		movedAt      time.Time      // of the latest change of tasks
		lateAt       time.Time      // of the latest delay above settledDelayMax
		longestDelay time.Duration
	}
}

// scaleOut runs three instances until they have settled, and then measures the arrival of a fourth.
func scaleOut(ctx context.Context, o *options, broker *subject.Subject, name string, log io.Writer) (outcome, error) {
	ctx, cancel := context.WithTimeout(ctx, runTimeout)
	defer cancel()
	a := &application{options: o, broker: broker, name: name}
	ctx, a.fail = context.WithCancelCause(ctx)
	defer a.work.Wait()
	defer a.fail(nil)
	err := errors.Join(
		broker.Endpoint.CreateTopic(ctx, name+"-ticks", o.tasks, nil /* config */),
		// This topic stays empty. It adds stateless tasks, half as many as the stateful ones, which
		// the group must assign too.
		broker.Endpoint.CreateTopic(ctx, name+"-idle", o.tasks/2, nil /* config */),
	)
	if err != nil {
		return outcome{}, err
	}
	a.work.Go(func() { a.fail(a.produceTicks(ctx)) })
	for i := range instances - 1 {
		a.work.Go(func() { a.fail(a.runInstance(ctx, i)) })
	}
	if err := a.awaitSettled(ctx, instances-1); err != nil {
		return outcome{}, err
	}
	a.mu.Lock()
	before := a.mu.tasks
	a.mu.longestDelay = 0
	a.mu.Unlock()

	start := time.Now()
	a.work.Go(func() { a.fail(a.runInstance(ctx, instances-1)) })
	if err := a.awaitSettled(ctx, instances); err != nil {
		return outcome{}, err
	}
	a.mu.Lock()
	after := a.mu.tasks
	result := outcome{pause: a.mu.longestDelay, duration: max(a.mu.movedAt.Sub(start), 0)}
	a.mu.Unlock()
	result.imbalance = slices.Max(after[:]) - slices.Min(after[:])
	fmt.Fprintf(log, "  stateful tasks per instance: %v, then %v\n", before, after)
	return result, nil
}

// produceTicks writes a record to every partition in each tickInterval, until ctx ends.
func (a *application) produceTicks(ctx context.Context) error {
	producer, err := kgo.NewClient(
		kgo.SeedBrokers(a.broker.Endpoint.Address),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
	)
	if err != nil {
		return err
	}
	defer producer.Close()
	ticker := time.NewTicker(tickInterval)
	defer ticker.Stop()
	for {
		<-ticker.C
		records := make([]*kgo.Record, a.tasks)
		for p := range records {
			records[p] = &kgo.Record{Topic: a.name + "-ticks", Partition: int32(p), Value: []byte{0}}
		}
		if err := producer.ProduceSync(ctx, records...).FirstErr(); err != nil {
			return fmt.Errorf("produce: %w", err)
		}
	}
}

// runInstance runs an instance until ctx ends, and records what it reports.
func (a *application) runInstance(ctx context.Context, instance int) error {
	state := filepath.Join(a.broker.Dir, fmt.Sprint(a.name, "-state", instance))
	java := exec.CommandContext(ctx, "java", "-Xmx"+a.Heap, "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1",
		"-cp", a.classPath, "ScaleOut", a.broker.Endpoint.Address, a.name, strconv.Itoa(a.keys), state)
	log, err := os.Create(state + ".log")
	if err != nil {
		return err
	}
	defer log.Close()
	java.Stderr = log
	out, err := java.StdoutPipe()
	if err != nil {
		return err
	}
	if err := java.Start(); err != nil {
		return err
	}
	for lines := bufio.NewScanner(out); lines.Scan(); {
		var tasks, delayMillis int
		if _, err := fmt.Sscanf(lines.Text(), "status %d %d", &tasks, &delayMillis); err == nil {
			a.recordStatus(instance, tasks, time.Duration(delayMillis)*time.Millisecond)
		}
	}
	err = java.Wait()
	text, _ := os.ReadFile(log.Name())
	return fmt.Errorf("instance %d has ended: %w\n%s", instance, err, text)
}

func (a *application) recordStatus(instance, tasks int, delay time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if tasks != a.mu.tasks[instance] {
		a.mu.tasks[instance] = tasks
		a.mu.movedAt = time.Now()
	}
	if delay > settledDelayMax {
		a.mu.lateAt = time.Now()
	}
	a.mu.longestDelay = max(a.mu.longestDelay, delay)
}

// awaitSettled waits until the group has that many members, and they process all tasks undisturbed.
func (a *application) awaitSettled(ctx context.Context, members int) error {
	conn, err := a.broker.Endpoint.Connect(ctx, a.broker.Endpoint.Address)
	if err != nil {
		return err
	}
	defer conn.Close()
	unstableAt := time.Now()
	for time.Since(unstableAt) < settleTime || !a.isProcessingCalmly() {
		time.Sleep(500 * time.Millisecond)
		resp, err := conn.Do(&kmsg.StreamsGroupDescribeRequest{Groups: []string{a.name}})
		if err != nil {
			return errors.Join(context.Cause(ctx), err)
		}
		if !isStable(resp.(*kmsg.StreamsGroupDescribeResponse).Groups[0], members) {
			unstableAt = time.Now()
		}
	}
	return nil
}

func isStable(g kmsg.StreamsGroupDescribeResponseGroup, members int) bool {
	isWarmingUp := slices.ContainsFunc(g.Members, func(m kmsg.StreamsGroupDescribeResponseGroupMember) bool {
		return len(m.TargetAssignment.WarmupTasks) > 0
	})
	return kerr.ErrorForCode(g.ErrorCode) == nil && g.State == "Stable" && len(g.Members) == members && !isWarmingUp
}

func (a *application) isProcessingCalmly() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	running := 0
	for _, tasks := range a.mu.tasks {
		running += tasks
	}
	return running == a.tasks && min(time.Since(a.mu.movedAt), time.Since(a.mu.lateAt)) >= settleTime
}
