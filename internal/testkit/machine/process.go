package machine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync/atomic"

	"github.com/moldau/moldau/internal/kit/env"
)

// Process is one run of a program. Its methods are safe for concurrent use.
type Process[S any] struct {
	name    string // of the machine
	network Network
	cancel  context.CancelFunc // starts a clean shutdown
	log     processLog
	server  atomic.Pointer[S] // nil during startup
	ready   chan struct{}     // closed after server is first set
	ended   chan struct{}     // closed after err is set
	err     error
}

func (p *Process[S]) run(ctx context.Context, e env.Env, program Program[S]) {
	defer close(p.ended)
	defer p.cancel()
	logger := slog.New(slog.NewTextHandler(&p.log, nil))
	p.err = program(ctx, e, logger, func(server *S) {
		previous := p.server.Swap(server)
		if previous == nil {
			close(p.ready)
		}
	})
	if p.err != nil {
		logger.Error("the node has exited", "error", p.err)
	}
}

// AwaitReady waits until the server is serving, and returns it. It fails if the process or ctx ends
// first. For a process that became ready and has ended since, it may return either result.
func (p *Process[S]) AwaitReady(ctx context.Context) (*S, error) {
	select {
	case <-p.ready:
		return p.server.Load(), nil
	case <-p.ended:
		return nil, errors.Join(fmt.Errorf("%s has exited", p.name), p.err)
	case <-ctx.Done():
		return nil, fmt.Errorf("%s is not ready: %w", p.name, ctx.Err())
	}
}

// Terminate starts a clean shutdown, as SIGTERM does, and does not wait for it.
func (p *Process[S]) Terminate() { p.cancel() }

// HasEnded reports whether the program has returned.
func (p *Process[S]) HasEnded() bool {
	select {
	case <-p.ended:
		return true
	default:
		return false
	}
}

// processLog drops what a process logs after it was killed.
type processLog struct {
	to      io.Writer
	isMuted atomic.Bool
}

func (l *processLog) Write(line []byte) (int, error) {
	if l.isMuted.Load() {
		return len(line), nil
	}
	return l.to.Write(line)
}
