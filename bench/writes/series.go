package writes

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/moldau/moldau/bench/subject"
)

// runSeries runs all rounds of a workload.
func (b *benchmark) runSeries(ctx context.Context, w *workload) (_ *series, err error) {
	s := &series{Workload: w.name, title: w.title, Rounds: b.Reps}
	started := time.Now()
	loads := make([]*load, len(b.contenders))
	for i, c := range b.contenders {
		s.subjects = append(s.subjects, c.label)
		if loads[i], err = w.open(ctx, b, c); err != nil {
			return nil, fmt.Errorf("prepare %s: %w", c.label, err)
		}
		if closeLoad := loads[i].close; closeLoad != nil {
			defer func() { err = errors.Join(err, closeLoad(ctx)) }()
		}
		if err := b.warmUp(ctx, w, c, loads[i], &s.Warmups); err != nil {
			return nil, fmt.Errorf("%s: %w", c.label, err)
		}
	}
	var used machineTime
	for round := range b.Reps {
		for _, i := range order(round, len(loads)) {
			c := b.contenders[i]
			sample, err := c.runOnce(ctx, loads[i], trial{duration: b.duration})
			if err != nil {
				return nil, fmt.Errorf("%s: %w", c.label, err)
			}
			s.add(c.label, w.figures(sample, b.nodes))
			used = used.plus(sample.machine)
		}
	}
	s.StolenShare = float64(used.stolen) / float64(max(used.total, 1))
	s.Seconds = time.Since(started).Seconds()
	s.compare()
	if b.profiles == "" {
		return s, nil
	}
	return s, b.profile(ctx, w, loads[0])
}

// order returns the indexes of n subjects for a round. They rotate, and change their direction after each full
// rotation, so that a subject has neither a fixed place nor a fixed predecessor.
func order(round, n int) []int {
	indexes := make([]int, n)
	for i := range indexes {
		indexes[i] = (round + i) % n
		if round/n%2 == 1 {
			indexes[i] = n - 1 - indexes[i]
		}
	}
	return indexes
}

// warmUp gives Moldau one brief run, and Kafka as many runs as its compiler needs.
func (b *benchmark) warmUp(ctx context.Context, w *workload, c *contender, l *load, warmups *subject.Warmups) error {
	if c.label != kafka {
		_, err := c.runOnce(ctx, l, trial{duration: b.duration / 5, isWarmup: true})
		return err
	}
	return warmups.Run(c.cluster.Nodes[0], subject.WarmupSpec{
		Workload: w.name,
		Unit:     w.unit.costName,
		Limit:    b.warmup,
		Progress: b.progress,
		Round: func(d time.Duration) (float64, error) {
			var costs []float64
			for end := time.Now().Add(d); time.Now().Before(end); {
				sample, err := c.runOnce(ctx, l, trial{duration: time.Second, isWarmup: true})
				if err != nil {
					return 0, err
				}
				costs = append(costs, w.unit.cost(sample))
			}
			return subject.Median(costs), nil
		},
	})
}

// profile saves the CPU profiles of the first subject. They come from a run of their own, because they cost CPU.
func (b *benchmark) profile(ctx context.Context, w *workload, l *load) error {
	const duration = 5 * time.Second
	c := b.contenders[0]
	profiled := *l
	profiled.run = func(ctx context.Context, t trial) (o outcome, err error) {
		var profiles errgroup.Group
		for node := 1; node <= b.nodes; node++ {
			path := filepath.Join(b.profiles, fmt.Sprintf("%s-node%d.pprof", w.name, node))
			profiles.Go(func() error { return c.recordProfile(ctx, node, duration, path) })
		}
		o, err = l.run(ctx, t)
		return o, errors.Join(err, profiles.Wait())
	}
	_, err := c.runOnce(ctx, &profiled, trial{duration: duration})
	return err
}

// sample is what one run has achieved and cost.
type sample struct {
	outcome
	cpu          time.Duration // of all nodes
	bytesWritten int64         // by the devices, until the run's records were on them
	machine      machineTime
}

// runOnce runs a load on new topics. It leaves neither dirty pages nor files that await their removal, and so no
// work for a checkpoint either.
func (c *contender) runOnce(ctx context.Context, l *load, t trial) (sample, error) {
	for _, partitions := range l.partitions {
		topic, err := c.createTopic(ctx, partitions, l.config)
		if err != nil {
			return sample{}, err
		}
		t.topics = append(t.topics, topic)
	}
	if l.prepare != nil {
		if err := l.prepare(ctx, t); err != nil {
			return sample{}, err
		}
	}
	subject.SyncDisks()
	if err := c.volumes.do("trim"); err != nil {
		return sample{}, err
	}
	s, err := c.measure(ctx, l, t)
	if err != nil {
		return sample{}, err
	}
	for _, topic := range t.topics {
		if err := c.cluster.DeleteTopic(ctx, topic); err != nil {
			return sample{}, err
		}
	}
	return s, nil
}

// measure runs a load. Volumes limit their rates only during that time.
func (c *contender) measure(ctx context.Context, l *load, t trial) (sample, error) {
	if err := c.volumes.do("limit"); err != nil {
		return sample{}, err
	}
	if l.leadIn != nil && !t.isWarmup {
		if err := l.leadIn(ctx, t); err != nil {
			return sample{}, err
		}
	}
	bytesBefore, err1 := deviceBytesWritten(c.dataDirs)
	machineBefore, err2 := readMachineTime()
	cpuBefore, err3 := c.cluster.CPUTime()
	o, err4 := l.run(ctx, t)
	cpu, err5 := c.cluster.CPUTime()
	machine, err6 := readMachineTime()
	err7 := c.volumes.do("unlimit")
	if l.leadIn == nil { // otherwise the run has also written what the lead-in had left
		subject.SyncDisks()
	}
	bytes, err8 := deviceBytesWritten(c.dataDirs)
	s := sample{
		outcome:      o,
		cpu:          cpu - cpuBefore,
		bytesWritten: bytes - bytesBefore,
		machine:      machine.minus(machineBefore),
	}
	return s, errors.Join(err1, err2, err3, err4, err5, err6, err7, err8)
}
