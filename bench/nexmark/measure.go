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

// measureMedian returns the repetition with the median CPU time.
func (b *bench) measureMedian(ctx context.Context, system string, q nexmark.Query, run jobRunner) (measurement, error) {
	var all []measurement
	for range b.flags.Reps {
		m, err := b.measure(ctx, q, run)
		if err != nil {
			return m, err
		}
		m.System = system
		if m.Rows, err = b.checkOutput(ctx, system, q); err != nil {
			return m, err
		}
		fmt.Fprintf(b.progress, "%s, %s: %.1f + %.1f CPU seconds per million events; %d rows are right\n",
			q.Name, system, m.JobCPU, m.BrokerCPU, m.Rows)
		all = append(all, m)
	}
	slices.SortFunc(all, func(x, y measurement) int { return cmp.Compare(x.totalCPU(), y.totalCPU()) })
	return all[len(all)/2], nil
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

// runApplication is a jobRunner for one of b.libraries.
func (b *bench) runApplication(
	ctx context.Context, library string, q nexmark.Query, id string,
) (u jobUsage, err error) {
	stateDir := b.path("state")
	defer os.RemoveAll(stateDir)
	app := exec.CommandContext(ctx, b.appPath(library), "-broker", b.broker.Address, "-query", q.Name, "-id", id)
	if b.onDisk {
		app.Args = append(app.Args, "-state", stateDir)
	}
	if b.profiles != "" && library == moldauName {
		app.Args = append(app.Args, "-cpuprofile", filepath.Join(b.profiles, q.Name+".pprof"))
	}
	app.Stderr = b.progress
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
		u.stateBytes, err = directorySize(stateDir)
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
