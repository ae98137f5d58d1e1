package run

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"time"

	"github.com/moldau/moldau/streams/state"
)

// identitySpace is the first byte of the engine's row that says whose it is.
const identitySpace = 'i'

// LoadIdentity tells the name of the process that an engine belongs to, and makes one by fill where it is new. So a process that is started
// again is known by the same name: it ends the transactions that its former self has left open, and has its tasks back without waiting for
// the end of a session. workers is how many there are now; those that were there before and are not any more are in former.
func LoadIdentity(e state.Engine, workers int, fill func([]byte)) (name string, previousWorkers int, err error) {
	key := []byte{identitySpace}
	row, found, err := e.Get(key, nil)
	switch {
	case err != nil:
		return "", 0, err
	case !found:
		row = make([]byte, 12)
		fill(row[:8])
	case len(row) != 12:
		return "", 0, fmt.Errorf("the row that names the process has %d bytes, not 12", len(row))
	}
	previousWorkers = int(binary.BigEndian.Uint32(row[8:]))
	binary.BigEndian.PutUint32(row[8:], uint32(workers))
	var b state.Batch
	b.Set(key, row)
	return hex.EncodeToString(row[:8]), previousWorkers, e.Apply(&b)
}

// fenceRemovedWorkers ends what workers have left open that are not there any more.
func (i *Instance) fenceRemovedWorkers(ctx context.Context) error {
	for n := i.config.Workers; n < i.config.PreviousWorkers && i.config.ExactlyOnce; n++ {
		err := i.retry(ctx, func() error {
			_, err := i.cluster.InitProducer(ctx, i.transactionalID(n), time.Second)
			return err
		})
		if err != nil && !isAbortable(err) {
			return err
		}
	}
	return nil
}
