package env

import (
	"context"
	"sync"
	"time"
)

// Tasks owns the background goroutines of a component. They share one context, and Stop ends it and
// waits for them. Goroutines that need no context of their own use [Env.Spawn] instead.
//
// A running task may start further tasks at any time. Other callers must not call Go or Every
// concurrently with Stop.
type Tasks struct {
	env     Env
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// NewTasks returns an empty set of tasks, whose context ends with parent or with Stop. The caller
// must call Stop.
func NewTasks(parent context.Context, e Env) *Tasks {
	ctx, cancel := context.WithCancel(parent)
	return &Tasks{env: e, ctx: ctx, cancel: cancel}
}

// Context returns the context that the tasks share.
func (t *Tasks) Context() context.Context { return t.ctx }

// Go calls run on a new goroutine. run must return when its context is done.
//
// After Stop has returned, run is still called, with a context that is already done. Only another
// call of Stop waits for it.
func (t *Tasks) Go(name string, run func(context.Context)) {
	t.env.Spawn(&t.running, name, func() { run(t.ctx) })
}

// Every calls fn repeatedly on a new goroutine, and waits for interval before each call. Calls
// therefore never overlap. An interval that is not positive disables the task.
func (t *Tasks) Every(name string, interval time.Duration, fn func()) {
	if interval <= 0 {
		return
	}
	t.Go(name, func(ctx context.Context) {
		for Sleep(ctx, t.env.Clock, interval) == nil {
			fn()
		}
	})
}

// Stop ends the context and waits until all tasks have returned. It may be called more than once,
// but not by a task.
func (t *Tasks) Stop() {
	t.cancel()
	t.running.Wait()
}

// Spawn runs fn on a new goroutine that group waits for. It is sync.WaitGroup.Go through [Env.Go].
func (e Env) Spawn(group *sync.WaitGroup, name string, fn func()) {
	group.Add(1)
	e.Go(name, func() {
		defer group.Done()
		fn()
	})
}
