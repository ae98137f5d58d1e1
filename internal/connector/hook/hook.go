// Package hook stores signed webhooks in topics. A [Server] owns the port, which faces the internet, and
// passes each request to the [Hook] that its path names.
//
// A hook keeps no state, so any number of copies can serve one name. It answers 200 only once the brokers have
// acknowledged the record. A sender that gets no answer repeats its request, which may store it twice.
package hook

import (
	"context"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/webhook"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/kit/metric"
)

// refreshInterval is how soon a hook notices a changed secret or a changed config of its topic.
const refreshInterval = 10 * time.Second

// parsersMax limits the memory of expressions, which is a multiple of a body.
const parsersMax = 2

// Options say what a hook accepts, and what it stores.
type Options struct {
	Topic  string
	Sender webhook.Sender
	// Keys reads the secrets. It returns none for the scheme webhook.Unsigned. With an error, those that it
	// cannot read are nil.
	Keys  func() ([][]byte, error)
	Shape webhook.Shape
}

// Hook is one copy of a hook.
type Hook struct {
	runner  *connector.Runner
	options Options

	keys     atomic.Pointer[[][]byte]
	producer atomic.Pointer[producer] // nil while the brokers are unavailable
	parsers  chan struct{}            // has an element for each body that an expression is reading
	hasEnded atomic.Bool

	waitingBytes atomic.Int64 // of the requests that are verified and not yet stored

	counts [len(outcomes)]atomic.Int64
	logged [len(outcomes)]rate.Sometimes // anybody can cause a refusal, so few are logged
}

// New reads the secrets, and returns a hook whose requests wait until it runs.
func New(runner *connector.Runner, options Options) (*Hook, error) {
	keys, err := options.Keys()
	if err != nil {
		return nil, err
	}
	h := &Hook{runner: runner, options: options, parsers: make(chan struct{}, min(runtime.GOMAXPROCS(0), parsersMax))}
	h.keys.Store(&keys)
	for i := range h.logged {
		h.logged[i].Interval = time.Minute
	}
	runner.Location = PathOf(runner.Name)
	runner.Metrics = h.writeMetrics
	return h, nil
}

// Run lets ServeHTTP store records until ctx ends, or returns an error that needs an operator.
func (h *Hook) Run(ctx context.Context) error {
	defer h.hasEnded.Store(true)
	return h.runner.RunShared(ctx, h.work, h.inspect)
}

func (h *Hook) work(ctx context.Context) error {
	p, err := openProducer(ctx, h.runner, h.options.Topic)
	if err != nil {
		return err
	}
	h.producer.Store(p)
	defer func() { h.producer.Swap(nil).close() }()
	h.reloadKeys()
	h.runner.Report(func(s *admin.ConnectorStatus) { s.State = admin.ConnectorRunning })
	h.runner.Log.Info("the hook is running", "to", h.options.Topic, "verify", h.options.Sender.Scheme)
	for {
		select {
		case <-ctx.Done():
			return nil
		case err := <-p.failures:
			return err
		case <-time.After(refreshInterval):
		}
		h.reloadKeys()
		if p.isOutdated(ctx) {
			if p, err = openProducer(ctx, h.runner, h.options.Topic); err != nil {
				return err
			}
			h.producer.Swap(p).close()
		}
	}
}

// reloadKeys keeps a key if its file is unreadable, because some senders never repeat a refused request.
func (h *Hook) reloadKeys() {
	keys, err := h.options.Keys()
	earlier := *h.keys.Load()
	for i, key := range keys {
		if key == nil {
			keys[i] = earlier[i]
		}
	}
	h.keys.Store(&keys)
	var warnings []string
	if err != nil {
		warnings = []string{err.Error() + "; the earlier one stays valid until it is removed from the list of secrets"}
		h.runner.Log.Warn(warnings[0])
	}
	h.runner.Report(func(s *admin.ConnectorStatus) { s.Warnings = warnings })
	if !slices.EqualFunc(keys, earlier, slices.Equal) {
		h.runner.Log.Info("the secrets have changed")
	}
}

func (h *Hook) inspect(context.Context) {
	h.runner.Report(func(s *admin.ConnectorStatus) {
		s.Tables = []admin.ConnectorTable{{
			Table: s.Database,
			Topic: h.options.Topic,
			State: string(h.options.Sender.Scheme),
			Rows:  h.counts[stored].Load(),
		}}
		if n := h.counts[invalid].Load(); n > 0 {
			s.Tables[0].Warning = humanize.Plural(n, "signed request") + " could not become records; see the log"
		}
	})
}

func (h *Hook) writeMetrics(w *metric.Writer) {
	w.IntGauge("moldau_hook_waiting_bytes", "Memory of the verified requests that wait to be stored.",
		int(h.waitingBytes.Load()), h.runner.Labels()...)
	for i, o := range outcomes {
		w.Counter("moldau_hook_requests_total", "Requests to this copy of a hook, by their outcome.",
			h.counts[i].Load(), h.runner.Labels("outcome", o.label)...)
	}
}
