package nexmark

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/examples/nexmark"
)

// warmUpSeconds is how long a live job gets events before its CPU time counts. That includes its start.
const warmUpSeconds = 3

// measureLive produces events at b.rate to a running job. It then lets the job finish its input, and loads
// the answers, which depend on the time of the run.
func (b *bench) measureLive(ctx context.Context, library string, q nexmark.Query) (measurement, error) {
	b.runs++
	if err := errors.Join(b.prepareTopics(ctx), b.replaceTopic(ctx, nexmark.EventsTopic)); err != nil {
		return measurement{}, err
	}
	if err := b.restartBroker(ctx); err != nil {
		return measurement{}, err
	}
	app := b.applicationCommand(ctx, library, q, b.runID())
	app.Args = append(app.Args, "-live")
	job, err := subject.Run(app)
	if err != nil {
		return measurement{}, err
	}
	defer job.Kill()
	m, err := b.feed(ctx, job)
	if err != nil {
		return m, err
	}
	job.Stop()
	rest := b.applicationCommand(ctx, library, q, b.runID())
	rest.Args = append(rest.Args, "-cpuprofile", "") // keeps the profile of the live run
	if _, err := b.runApplication(rest); err != nil {
		return m, err
	}
	m.Query = q.Name
	return m, b.loadAnswers(ctx)
}

// liveSample has the counters of a job and its broker at one time.
type liveSample struct {
	at                time.Time
	jobCPU, brokerCPU time.Duration
	internalBytes     float64
	err               error
}

func (b *bench) sample(job *subject.Process) liveSample {
	s := liveSample{at: time.Now()}
	var errs [3]error
	s.jobCPU, errs[0] = job.CPUTime()
	s.brokerCPU, errs[1] = b.broker.CPUTime()
	s.internalBytes, errs[2] = b.internalBytes()
	s.err = errors.Join(errs[:]...)
	return s
}

// feed produces the events of one run, and measures what those after the warm-up cost.
func (b *bench) feed(ctx context.Context, job *subject.Process) (measurement, error) {
	warm := make(chan liveSample, 1)
	timer := time.AfterFunc(warmUpSeconds*time.Second, func() { warm <- b.sample(job) })
	defer timer.Stop()
	events := nexmark.Generate(warmUpSeconds*b.rate+b.events, time.Now(), int64(b.rate))
	if err := b.writeEvents(ctx, atTheirTimes(events)); err != nil {
		return measurement{}, err
	}
	from, to := <-warm, b.sample(job)
	jobPeak, jobErr := job.MemoryPeak()
	anonymous, anonymousErr := job.AnonymousMemory()
	brokerPeak, brokerErr := b.broker.MemoryPeak()
	millions := float64(b.events) / 1e6
	return measurement{
		JobCPU:          (to.jobCPU - from.jobCPU).Seconds() / millions,
		BrokerCPU:       (to.brokerCPU - from.brokerCPU).Seconds() / millions,
		InternalMB:      (to.internalBytes - from.internalBytes) / 1e6 / millions,
		JobMiB:          float64(jobPeak) / (1 << 20),
		JobAnonymousMiB: float64(anonymous) / (1 << 20),
		BrokerMiB:       float64(brokerPeak) / (1 << 20),
		EventsPerSecond: float64(b.events) / to.at.Sub(from.at).Seconds(),
	}, errors.Join(from.err, to.err, jobErr, anonymousErr, brokerErr)
}

// atTheirTimes yields each event when the wall clock has reached its timestamp.
func atTheirTimes(events iter.Seq[nexmark.Event]) iter.Seq[nexmark.Event] {
	return func(yield func(nexmark.Event) bool) {
		for e := range events {
			time.Sleep(time.Until(time.UnixMilli(e.At)))
			if !yield(e) {
				return
			}
		}
	}
}
