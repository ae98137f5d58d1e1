package broker

import (
	"context"
	"errors"
	"io"
	"sync/atomic"

	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/testkit/machine"
)

// processStore is the object store as one process reaches it. A killed process runs on for a moment,
// with a disk that is discarded. A heartbeat that it commits there must not reach the store, because
// the next process would take it for that of a clone.
type processStore struct {
	objectstore.Store
	isCutOff atomic.Bool
}

var errProcessKilled = errors.New("the process was killed")

func (s *processStore) Put(ctx context.Context, key string, r io.ReaderAt, size int64) error {
	if s.isCutOff.Load() {
		return errProcessKilled
	}
	return s.Store.Put(ctx, key, r, size)
}

func (s *processStore) Delete(ctx context.Context, key string) error {
	if s.isCutOff.Load() {
		return errProcessKilled
	}
	return s.Store.Delete(ctx, key)
}

// networkWithStore is a network whose end also cuts off a store.
type networkWithStore struct {
	machine.Network
	store *processStore
}

func (n networkWithStore) Kill() {
	n.store.isCutOff.Store(true)
	n.Network.Kill()
}

// connectStore returns the network and the store for a new process. store may be nil.
func connectStore(network machine.Network, store objectstore.Store) (machine.Network, objectstore.Store) {
	if store == nil {
		return network, nil
	}
	s := &processStore{Store: store}
	return networkWithStore{Network: network, store: s}, s
}
