package streams

import (
	"context"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/test/subject"
)

// worker is an application within the test.
type worker struct {
	app   *streams.App
	stop  context.CancelFunc
	ended chan error
}

func startWorker(t *testing.T, topology *streams.Topology, config streams.Config) *worker {
	t.Helper()
	app, err := streams.New(topology, config)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	w := &worker{app, stop, make(chan error, 1)}
	go func() { w.ended <- app.Run(ctx) }() // ends with ctx, at the latest in end
	t.Cleanup(stop)
	return w
}

// end stops the application as a signal would, and waits.
func (w *worker) end(t *testing.T) {
	t.Helper()
	w.stop()
	select {
	case err := <-w.ended:
		if err != nil {
			t.Errorf("an application that was stopped says %v", err)
		}
	case <-time.After(20 * time.Second):
		t.Fatal("an application does not end")
	}
}

// TestScale goes from one process to four and back while words are counted, also by the minute, and lines are joined. Whoever stops gives its tasks up at
// once: nobody waits for the end of a session, which is longer than the test. (E1)
func TestScale(t *testing.T) {
	if testing.Short() {
		t.Skip("it waits for rebalances")
	}
	scale(t, subject.Address(t))
}

func scale(t *testing.T, address string) {
	of := newTopics(t, address)
	topology, err := of.topology()
	if err != nil {
		t.Fatal(err)
	}
	config := streams.Config{ApplicationID: "scale-" + of.lines, Brokers: []string{address}, SessionTimeout: 5 * time.Minute, Workers: 2}
	r := newReader(t, address, of.counts)
	var workers []*worker
	const rounds = 8
	all := &batch{t: t, address: address, of: of, rounds: rounds}
	for i := range rounds {
		if i < 4 {
			workers = append(workers, startWorker(t, topology, config))
		} else if i < 7 {
			workers[0].end(t)
			workers = workers[1:]
		}
		if i == 3 { // else the first could do all before the others have joined
			awaitTasks(t, workers)
		}
		all.write(i)
		r.until(distinct * (each * (i + 1) / rounds))
	}
	all.check(config.ApplicationID)
	workers[0].end(t)
}

// awaitTasks waits until each works on some task.
func awaitTasks(t *testing.T, workers []*worker) {
	t.Helper()
	deadline := time.Now().Add(time.Minute)
	for _, w := range workers {
		for s := w.app.Status(); !s.Ready || len(s.Running) == 0; s = w.app.Status() {
			if time.Now().After(deadline) {
				t.Fatalf("a process does not get to work: %+v", s)
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
}
