package cluster

import (
	"log/slog"
	"testing"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/broker"
	"github.com/moldau/moldau/internal/proto/config"
)

// BrokerOptions returns the options of a broker that keeps its data in dir, listens on a free
// loopback port, serves no HTTP and logs nothing. Each config is "key=value" and overrides these
// defaults. The caller may change the result, for example to inject faults through Env.
func BrokerOptions(t testing.TB, dir string, configs ...string) broker.Options {
	t.Helper()
	defaults := []string{"log.dirs=" + dir, "listeners=PLAINTEXT://127.0.0.1:0", "moldau.http.listener="}
	settings, err := config.Merge(nil /* file */, nil /* environment */, append(defaults, configs...))
	if err != nil {
		t.Fatal(err)
	}
	return broker.Options{Env: env.Real(), Logger: slog.New(slog.DiscardHandler), Static: settings.Static()}
}

// StartBroker runs a broker until the test ends, or until the caller stops it. It fails the test if
// the broker does not start, or if the shutdown at the end is not clean.
func StartBroker(t testing.TB, options broker.Options) *broker.Broker {
	t.Helper()
	b, err := broker.Start(options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { StopBroker(t, b) })
	return b
}

// TryStartBroker is like StartBroker for a test that provokes failures. It returns the error of the
// start, and ignores that of the shutdown at the end.
func TryStartBroker(t testing.TB, options broker.Options) (*broker.Broker, error) {
	b, err := broker.Start(options)
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { _ = b.Stop() }) // the test may have broken its disk or its quorum
	return b, nil
}

// StopBroker shuts a broker down, unless it has stopped, and fails the test if that is not clean.
func StopBroker(t testing.TB, b *broker.Broker) {
	t.Helper()
	if err := b.Stop(); err != nil {
		t.Error(err)
	}
}
