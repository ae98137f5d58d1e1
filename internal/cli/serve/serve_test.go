package serve

import (
	"errors"
	"fmt"
	"syscall"
	"testing"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/env"
)

func hintOf(err error) string {
	if hinted, ok := errors.AsType[*admin.Error](err); ok {
		return hinted.Hint
	}
	return ""
}

func TestPortInUseHintNamesConfigKey(t *testing.T) {
	for where, want := range map[string]string{
		"listener PLAINTEXT":   "--set listeners=PLAINTEXT://localhost:19092",
		"moldau.http.listener": "--set moldau.http.listener=127.0.0.1:19644",
	} {
		err := withPortInUseHint(fmt.Errorf("%s: cannot listen on x: %w", where, syscall.EADDRINUSE))
		if hintOf(err) != "use another port with "+want || !env.AddressInUse(err) {
			t.Errorf("%s: %v, with the hint %q", where, err, hintOf(err))
		}
	}
	if err := withPortInUseHint(nil); err != nil {
		t.Errorf("nil was converted to %v", err)
	}
}

func TestOnlyLargeHeapsOfBuffersAreCollectedMoreOften(t *testing.T) {
	for _, c := range []struct {
		liveMiB, scannableMiB uint64
		want                  int
	}{{0, 0, 200}, {4, 1, 200}, {1000, 1000, 200}, {1000, 500, 100}, {20, 2, 40}, {1000, 10, 25}} {
		if got := gcPercent(c.liveMiB<<20, c.scannableMiB<<20); got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
}
