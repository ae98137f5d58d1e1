package interfaces

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/moldau/moldau/bench/subject"
)

// services are processes that run until they are stopped.
type services struct {
	processes []*subject.Process
	log       *os.File
}

// start runs each command as a process of its own. The caller must call stop, also after an error.
func (s *services) start(ctx context.Context, t *trial, commands ...string) (err error) {
	if s.log, err = os.Create(filepath.Join(t.dir, t.out+".log")); err != nil {
		return err
	}
	for _, command := range commands {
		c := t.command(ctx, "exec "+command)
		c.Stderr = s.log
		p, err := subject.Run(c)
		if err != nil {
			return err
		}
		s.processes = append(s.processes, p)
	}
	return nil
}

func (s *services) stop() {
	for _, p := range s.processes {
		p.Stop()
	}
	_ = s.log.Close() // it has no buffer
}

// await calls check until it succeeds, and adds the log of the processes to its last error.
func (s *services) await(ctx context.Context, check func() error) error {
	if err := subject.Retry(ctx, check); err != nil {
		log, _ := os.ReadFile(s.log.Name()) // the error stands without it
		return fmt.Errorf("%w; the log ends with: %s", err, log[max(len(log)-1000, 0):])
	}
	return nil
}

// measure returns the CPU time that the processes need during work, and the sum of their peak memory.
func (s *services) measure(work func() error) (m measurement, err error) {
	before, err := s.cpuTime()
	if err != nil {
		return m, err
	}
	if err := work(); err != nil {
		return m, err
	}
	for _, p := range s.processes {
		peak, err := p.MemoryPeak()
		if err != nil {
			return m, err
		}
		m.peakBytes += peak
	}
	after, err := s.cpuTime()
	m.cpu = after - before
	return m, err
}

func (s *services) cpuTime() (total time.Duration, err error) {
	for _, p := range s.processes {
		used, err := p.CPUTime()
		if err != nil {
			return 0, err
		}
		total += used
	}
	return total, nil
}
