package nexmark

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/examples/nexmark"
)

// jobRunner runs a query to the end of its input. id is its output topic, and starts the names of its
// internal topics.
type jobRunner func(ctx context.Context, q nexmark.Query, id string) (jobUsage, error)

type jobUsage struct {
	cpu            time.Duration
	peakBytes      int64
	anonymousBytes int64 // at the end
	stateBytes     int64 // on disk, at the end
}

// contender is a system with the function that measures one run of a query on it.
type contender struct {
	system  string
	measure func(context.Context, nexmark.Query) (measurement, error)
}

// measureMedians returns the repetition with the median CPU time of each contender. They take turns, so
// that a change in the machine's speed affects all.
func (b *bench) measureMedians(ctx context.Context, q nexmark.Query, contenders ...contender) ([]measurement, error) {
	all := make([][]measurement, len(contenders))
	for range b.flags.Reps {
		for n, c := range contenders {
			m, err := c.measure(ctx, q)
			if err == nil {
				m.Rows, err = b.checkOutput(ctx, c.system, q)
			}
			if err != nil {
				return nil, fmt.Errorf("%s on %s: %w", q.Name, c.system, err)
			}
			m.System = c.system
			fmt.Fprintf(b.progress, "%s, %s: %.1f + %.1f CPU seconds per million events; %d rows are right\n",
				q.Name, c.system, m.JobCPU, m.BrokerCPU, m.Rows)
			all[n] = append(all[n], m)
		}
	}
	var medians []measurement
	for _, runs := range all {
		slices.SortFunc(runs, func(x, y measurement) int { return cmp.Compare(x.totalCPU(), y.totalCPU()) })
		medians = append(medians, runs[len(runs)/2])
	}
	return medians, nil
}

// libraryContenders returns a contender for each of b.libraries.
func (b *bench) libraryContenders() (all []contender) {
	for _, library := range b.libraries() {
		run := func(ctx context.Context, q nexmark.Query, id string) (jobUsage, error) {
			return b.runApplication(b.applicationCommand(ctx, library, q, id))
		}
		measure := func(ctx context.Context, q nexmark.Query) (measurement, error) {
			if b.rate > 0 {
				return b.measureLive(ctx, library, q)
			}
			return b.measure(ctx, q, run)
		}
		all = append(all, contender{system: library, measure: measure})
	}
	return all
}

// runID is the ID of the current run.
func (b *bench) runID() string { return fmt.Sprint("run", b.runs) }

// measure runs a job on a restarted broker, whose peak memory and counters are then those of this job.
func (b *bench) measure(ctx context.Context, q nexmark.Query, run jobRunner) (measurement, error) {
	b.runs++
	if err := b.prepareTopics(ctx); err != nil {
		return measurement{}, err
	}
	if err := b.restartBroker(ctx); err != nil {
		return measurement{}, err
	}
	cpuBefore, err := b.broker.CPUTime()
	if err != nil {
		return measurement{}, err
	}
	began := time.Now()
	job, err := run(ctx, q, b.runID())
	if err != nil {
		return measurement{}, err
	}
	elapsed := time.Since(began)
	cpuAfter, cpuErr := b.broker.CPUTime()
	brokerPeak, memoryErr := b.broker.MemoryPeak()
	internalBytes, bytesErr := b.internalBytes()
	millions := float64(b.events) / 1e6
	return measurement{
		Query:           q.Name,
		JobCPU:          job.cpu.Seconds() / millions,
		BrokerCPU:       (cpuAfter - cpuBefore).Seconds() / millions,
		InternalMB:      internalBytes / 1e6 / millions,
		JobMiB:          float64(job.peakBytes) / (1 << 20),
		JobAnonymousMiB: float64(job.anonymousBytes) / (1 << 20),
		BrokerMiB:       float64(brokerPeak) / (1 << 20),
		StateMB:         float64(job.stateBytes) / 1e6,
		EventsPerSecond: float64(b.events) / elapsed.Seconds(),
	}, errors.Join(cpuErr, memoryErr, bytesErr)
}

func (b *bench) internalBytes() (sum float64, _ error) {
	byTopic, err := b.broker.BytesByTopic()
	for topic, bytes := range byTopic {
		if strings.HasPrefix(topic, b.runID()+"-") {
			sum += bytes
		}
	}
	return sum, err
}

const stateDir = "state"

// applicationCommand returns the command that runs a query with one of b.libraries.
func (b *bench) applicationCommand(ctx context.Context, library string, q nexmark.Query, id string) *exec.Cmd {
	app := exec.CommandContext(ctx, b.appPath(library), "-broker", b.broker.Address, "-query", q.Name, "-id", id)
	if b.onDisk {
		app.Args = append(app.Args, "-state", b.path(stateDir))
	}
	if b.profiles != "" && library == moldauName {
		app.Args = append(app.Args, "-cpuprofile", filepath.Join(b.profiles, q.Name+".pprof"))
	}
	app.Stderr = b.progress
	return app
}

// runApplication runs app to the end of its input, and deletes its state.
func (b *bench) runApplication(app *exec.Cmd) (u jobUsage, err error) {
	defer os.RemoveAll(b.path(stateDir))
	out, err := app.Output()
	if err != nil {
		return u, err
	}
	u.cpu = app.ProcessState.UserTime() + app.ProcessState.SystemTime()
	// The program of a baseline may print only the peak.
	if n, err := fmt.Sscan(string(out), &u.peakBytes, &u.anonymousBytes); n == 0 {
		return u, err
	}
	if b.onDisk {
		u.stateBytes, err = directorySize(b.path(stateDir))
	}
	return u, err
}

func directorySize(dir string) (bytes int64, err error) {
	err = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			bytes += info.Size()
		}
		return err
	})
	return bytes, err
}
