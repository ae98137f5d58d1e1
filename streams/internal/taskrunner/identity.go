package taskrunner

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"time"

	"github.com/moldau/moldau/streams/state"
)

// identitySpace is the key under which the state engine, the local key-value database, holds the
// instance's identity: 8 bytes of ID and a 4-byte worker count.
const identitySpace = 'i'

const (
	instanceIDBytes = 8
	identityBytes   = instanceIDBytes + 4
)

// LoadIdentity returns the instance ID stored in e. For a new engine it generates one with fill,
// which supplies random bytes. It also stores the current number of workers and returns the
// previous one.
//
// A stable ID lets a restarted process abort the transactions of its previous run and get its tasks
// back without waiting for the session timeout. The previous number of workers is returned only
// once. If this run fails before it has fenced the removed workers, their transactions stay open
// until they time out.
func LoadIdentity(e state.Engine, workers int, fill func([]byte)) (name string, previousWorkers int, err error) {
	key := []byte{identitySpace}
	row, found, err := e.Get(key, nil /* dst */)
	switch {
	case err != nil:
		return "", 0, err
	case !found:
		row = make([]byte, identityBytes)
		fill(row[:instanceIDBytes])
	case len(row) != identityBytes:
		return "", 0, fmt.Errorf("stored instance ID has %d bytes, want %d", len(row), identityBytes)
	}
	previousWorkers = int(binary.BigEndian.Uint32(row[instanceIDBytes:]))
	binary.BigEndian.PutUint32(row[instanceIDBytes:], uint32(workers))
	var b state.Batch
	b.Set(key, row)
	return hex.EncodeToString(row[:instanceIDBytes]), previousWorkers, e.Apply(&b)
}

// fenceRemovedWorkers aborts the open transactions of workers that the previous run had and this
// one does not.
func (i *Instance) fenceRemovedWorkers(ctx context.Context) error {
	for n := i.config.Workers; n < i.config.PreviousWorkers && i.config.ExactlyOnce; n++ {
		err := i.retry(ctx, func() error {
			_, err := i.cluster.InitProducer(ctx, i.transactionalID(n), time.Second /* transaction timeout */)
			return err
		})
		if err != nil && !isAbortable(err) { // an error that only dooms a transaction is harmless here
			return err
		}
	}
	return nil
}
