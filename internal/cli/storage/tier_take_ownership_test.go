package storage

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestTakeoverThatSettlesAtTheDeadlineSucceeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slowCheck := func(context.Context) (bool, error) {
			time.Sleep(time.Minute)
			return true, nil
		}
		if err := awaitSettledClaims(t.Context(), time.Second, slowCheck); err != nil {
			t.Error(err)
		}
	})
}
