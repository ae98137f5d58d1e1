package commitlog_test

import (
	"errors"
	"testing"

	. "github.com/moldau/moldau/internal/store/commitlog"
)

// A truncation whose checkpoint failed must write the checkpoint when it is retried. Otherwise it
// would truncate the file below the recovery point that the next Open receives.
func TestTruncateRetriesFailedCheckpoint(t *testing.T) {
	l := openTimed(t, func(*Config) {})
	for range 3 {
		l.add(0)
	}
	_, err := l.Flush()
	must(t, err)
	saved := l.RecoveryPoint()

	errCheckpoint := errors.New("checkpoint failed")
	if end, err := l.TruncateTo(1, func() error { return errCheckpoint }); !errors.Is(err, errCheckpoint) || end != 3 {
		t.Fatalf("got end offset %d and error %v, want 3 and the checkpoint's error", end, err)
	}
	end, err := l.TruncateTo(1, func() error {
		saved = l.RecoveryPoint()
		return nil
	})
	if err != nil || end != 1 || saved > end {
		t.Errorf("the retry left end offset %d with the checkpointed recovery point %d: %v", end, saved, err)
	}
}
