package poll

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// recordingT keeps the message of a failure instead of ending the test.
type recordingT struct{ failure string }

func (*recordingT) Helper() {}

func (r *recordingT) Fatalf(format string, args ...any) { r.failure = fmt.Sprintf(format, args...) }

func TestUntilNoError(t *testing.T) {
	for _, c := range []struct {
		failures    int
		wantElapsed time.Duration
		wantFailure string
	}{
		{failures: 0, wantElapsed: 0},
		{failures: 2, wantElapsed: 2 * time.Second},
		{failures: 4, wantElapsed: 4 * time.Second}, // the last check follows the timeout
		{failures: 5, wantElapsed: 4 * time.Second, wantFailure: "timed out after 3s waiting until it works: check 5"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var got recordingT
			start := time.Now()
			checks := 0
			Every(time.Second).For(3*time.Second).UntilNoError(&got, "it works", func() error {
				checks++
				if checks <= c.failures {
					return fmt.Errorf("check %d", checks)
				}
				return nil
			})
			if elapsed := time.Since(start); elapsed != c.wantElapsed || got.failure != c.wantFailure {
				t.Errorf("%+v: got %q after %v", c, got.failure, elapsed)
			}
		})
	}
}

func TestUntilFailsAfterAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got recordingT
		Until(&got, "it works", func() bool { return false })
		if want := "timed out after 1m0s waiting until it works"; got.failure != want {
			t.Errorf("got %q, want %q", got.failure, want)
		}
	})
}
