package streams

import (
	"errors"
	"fmt"

	"github.com/moldau/moldau/streams/internal/deepcopy"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// A store keeps decoded values in its cache, so a serde that loses data would go unnoticed until an
// entry is evicted or the application restarts. Build rejects the types for which the loss is
// certain, and stores decode some of the values that they write to find the other cases.

// typeChecker is implemented by serde.JSON.
type typeChecker interface{ CheckType(key bool) error }

// checkSerdeType returns an error if s can tell that it loses the contents of a T.
func checkSerdeType[T any](s serde.Serde[T], key bool) error {
	if s, ok := s.(typeChecker); ok {
		return s.CheckType(key)
	}
	return nil
}

// verifyingSerde is the value serde of a store. It checks that values survive a round trip.
type verifyingSerde[V any] struct {
	serde.Serde[V]
	store *taskrunner.Store
}

func (s verifyingSerde[V]) Append(dst []byte, v V) ([]byte, error) {
	b, err := s.Serde.Append(dst, v)
	if err != nil {
		return b, err
	}
	if !s.store.SampleWrite() { // only some writes are checked
		return b, nil
	}
	// ReportLoss returns an error in the test driver, and otherwise only logs a warning. A
	// temporary error, such as an unreachable schema registry, says nothing about the serde.
	decoded, err := s.Decode(b[len(dst):])
	switch {
	case errors.Is(err, serde.ErrTemporary):
		return b, nil
	case err != nil:
		return b, s.store.ReportLoss(fmt.Errorf("it cannot decode its own encoding: %w", err))
	}
	if loss := deepcopy.FindLoss(v, decoded); loss != "" {
		return b, s.store.ReportLoss(fmt.Errorf("%s after encoding and decoding; fix the serde, or tag a field "+
			"`json:\"-\"` if it need not be stored", loss))
	}
	return b, nil
}
