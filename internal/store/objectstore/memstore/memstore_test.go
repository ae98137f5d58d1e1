package memstore

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/store/objectstore/storetest"
)

func TestContract(t *testing.T) { storetest.Run(t, New()) }

func TestFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New()
		other := s.Client()
		s.SetDown(true)
		if err := objectstore.PutBytes(t.Context(), s, "down", nil); !errors.Is(err, objectstore.ErrUnavailable) {
			t.Errorf("Put during an outage: %v", err)
		}
		storetest.Put(t, other, "other", nil)
		s.SetDown(false)

		s.SetHook(func(Op) error { return ErrLostResponse })
		if err := objectstore.PutBytes(t.Context(), s, "lost",
			[]byte{1, 2, 3}); !errors.Is(err, objectstore.ErrUnavailable) {
			t.Errorf("Put with a lost response: %v", err)
		}
		s.SetHook(nil)
		if keys := s.Keys(""); !slices.Equal(keys, []string{"lost", "other"}) {
			t.Errorf("the store has %v", keys)
		}

		s.Corrupt("lost", 1)
		s.Truncate("lost", 2)
		s.SetLatency(env.Real().Clock, time.Second)
		start := time.Now()
		data, err := objectstore.ReadAll(t.Context(), s, "lost", 3)
		if !slices.Equal(data, []byte{1, 0xfd}) || err != nil || time.Since(start) != 2*time.Second {
			t.Errorf("read %v, %v in %v", data, err, time.Since(start))
		}
		if s.Requests("put") != 2 || s.BytesRead() != 2 {
			t.Errorf("counted %d puts and %d bytes", s.Requests("put"), s.BytesRead())
		}
	})
}
