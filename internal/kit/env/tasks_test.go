package env_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

func TestStopEndsTasksAndWaitsForThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tasks := env.NewTasks(t.Context(), env.Real())
		release := make(chan struct{})
		tasks.Go("parent", func(ctx context.Context) {
			<-ctx.Done()
			tasks.Go("child", func(context.Context) { <-release })
		})
		var stopped atomic.Bool
		go func() {
			tasks.Stop()
			stopped.Store(true)
		}()
		synctest.Wait()
		if stopped.Load() {
			t.Error("Stop returned while a task was running")
		}
		close(release)
		synctest.Wait()
		if !stopped.Load() || tasks.Context().Err() == nil {
			t.Error("Stop did not end the tasks")
		}
		tasks.Stop()
	})
}

func TestTasksEndWithTheirParentContext(t *testing.T) {
	parent, cancel := context.WithCancel(t.Context())
	tasks := env.NewTasks(parent, env.Real())
	defer tasks.Stop()
	cancel()
	if tasks.Context().Err() == nil {
		t.Error("the context of the tasks outlives its parent")
	}
}

func TestEvery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := env.Real()
		tasks := env.NewTasks(t.Context(), e)
		var calls atomic.Int32
		tasks.Every("periodic", time.Minute, func() { calls.Add(1) })
		tasks.Every("disabled", 0, func() { t.Error("a task without an interval ran") })
		expectAfter := func(d time.Duration, want int32) {
			t.Helper()
			<-e.Clock.NewTimer(d).C()
			if got := calls.Load(); got != want {
				t.Errorf("%d calls, want %d", got, want)
			}
		}
		expectAfter(59*time.Second, 0)
		expectAfter(2*time.Minute, 2)
		tasks.Stop()
		expectAfter(time.Hour, 2)
	})
}

func TestSpawnUsesTheGoroutinesOfTheEnv(t *testing.T) {
	var name string
	e := env.Env{Go: func(n string, fn func()) {
		name = n
		go fn()
	}}
	var group sync.WaitGroup
	ran := false
	e.Spawn(&group, "worker", func() { ran = true })
	group.Wait()
	if !ran || name != "worker" {
		t.Errorf("ran: %t, as %q", ran, name)
	}
}

func TestSignalMergesNotifications(t *testing.T) {
	s := env.NewSignal()
	if len(s) != 0 {
		t.Error("a new signal has a pending notification")
	}
	s.Notify()
	s.Notify()
	<-s
	if len(s) != 0 {
		t.Error("two notifications were not merged")
	}
	s.Notify()
	<-s
}
