package backup

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/moldau/moldau/internal/node/broker"
	"github.com/moldau/moldau/internal/proto/config"
)

func TestClusterIsRejected(t *testing.T) {
	w := newHarness(t)
	settings, err := config.Merge(nil, nil, []string{
		"log.dirs=/second", "listeners=PLAINTEXT://127.0.0.1:0", "moldau.http.listener=", "process.roles=broker",
		"moldau.join=" + w.node.Info().Bootstrap,
	})
	if err != nil {
		t.Fatal(err)
	}
	second, err := broker.Start(broker.Options{Env: w.env, Logger: slog.New(slog.DiscardHandler), Static: settings.Static()})
	if err != nil {
		t.Fatal(err)
	}
	if err := second.Stop(); err != nil { // it stays registered
		t.Fatal(err)
	}
	if _, err := Create(t.Context(), w.options()); !errors.Is(err, ErrCluster) {
		t.Errorf("running broker: got %v", err)
	}
	if err := w.node.Stop(); err != nil {
		t.Fatal(err)
	}
	if _, err := Create(t.Context(), w.options()); !errors.Is(err, ErrCluster) {
		t.Errorf("stopped broker: got %v", err)
	}
}
