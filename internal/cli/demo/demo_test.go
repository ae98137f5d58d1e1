package demo

import (
	"testing"

	"github.com/moldau/moldau/internal/node/broker"
)

func TestFormatPortFallbacks(t *testing.T) {
	info := broker.Info{Bootstrap: "127.0.0.1:35895", HTTP: "127.0.0.1:40001"}
	if got, want := formatPortFallbacks([]string{"9644", "9092"}, info), "port 9644 is in use; using 40001\nport 9092 is in use; using 35895\n"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}
