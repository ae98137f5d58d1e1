package broker

import (
	"fmt"
	"iter"
	"slices"
	"sync/atomic"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/quorum"
	"github.com/moldau/moldau/internal/proto/schema"
)

// cluster applies the metadata log to a metadata.Image. It is the quorum's state machine, and it
// implements api.Metadata for request handlers.
//
// It keeps two images. The committed image is visible to readers. The head image also includes the
// leader's uncommitted changes, and the controller bases its decisions on it.
type cluster struct {
	quorum    *quorum.Quorum
	committed atomic.Pointer[metadata.Image]
	head      *metadata.Image // accessed only by the quorum's loop; nil unless leader
	// onChange is called on the quorum's loop for every committed change. It is nil until subscribe
	// is called.
	onChange atomic.Pointer[func(*metadata.Delta)]
	leading  chan struct{} // closed when this replica first becomes leader
	hasLed   bool
}

func newCluster() *cluster {
	c := &cluster{leading: make(chan struct{})}
	c.committed.Store(metadata.Empty())
	return c
}

// Image implements api.Metadata.
func (c *cluster) Image() *metadata.Image { return c.committed.Load() }

// Quorum implements api.Metadata.
func (c *cluster) Quorum() quorum.Status { return c.quorum.Status() }

// Change implements api.Metadata.
func (c *cluster) Change(decide func(head *metadata.Image) []schema.Record, done func(error)) {
	var recs []schema.Record
	var at moldau.Offset
	var epoch moldau.LeaderEpoch
	err := c.quorum.Submit(quorum.Command{
		Decide: func(o moldau.Offset, e moldau.LeaderEpoch) []byte {
			at, epoch = o, e
			if c.head.Offset() < at-1 {
				c.head, _ = c.head.Apply(at-1, epoch, nil) // skip the quorum's control entries
			}
			recs = decide(c.head)
			return encode(recs)
		},
		Adopt: func() { c.head, _ = c.head.Apply(at, epoch, recs) },
		Done:  func(_ moldau.Offset, err error) { done(err) },
	})
	if err != nil {
		done(err)
	}
}

// changeAndWait calls Change and waits for the result.
func (c *cluster) changeAndWait(decide func(head *metadata.Image) []schema.Record) error {
	done := make(chan error, 1)
	c.Change(decide, func(err error) { done <- err })
	return <-done
}

// subscribe calls fn with a delta that holds the entire current image, and then with every
// committed change.
func (c *cluster) subscribe(fn func(*metadata.Delta)) error {
	return c.changeAndWait(func(*metadata.Image) []schema.Record {
		// This runs on the quorum's loop, so no change can commit between the next two statements.
		fn(metadata.Diff(metadata.Empty(), c.Image()))
		c.onChange.Store(&fn)
		return nil
	})
}

// EncodeRecords serializes metadata records in the format of a metadata snapshot.
func EncodeRecords(recs iter.Seq[schema.Record]) []byte { return encode(slices.Collect(recs)) }

// DecodeRecords parses the output of EncodeRecords.
func DecodeRecords(data []byte) ([]schema.Record, error) { return decode(data) }

func encode(recs []schema.Record) []byte {
	var data, one []byte
	for _, r := range recs {
		one = schema.Append(one[:0], r)
		data = quorum.AppendRecord(data, one)
	}
	return data
}

func decode(data []byte) ([]schema.Record, error) {
	var recs []schema.Record
	for value, err := range quorum.Records(data) {
		if err != nil {
			return nil, err
		}
		r, err := schema.Decode(value)
		if err != nil {
			return nil, err
		}
		recs = append(recs, r)
	}
	return recs, nil
}

// Restore implements quorum.StateMachine.
func (c *cluster) Restore(s quorum.Snapshot) error {
	recs, err := decode(s.Data)
	if err != nil {
		return fmt.Errorf("metadata snapshot below offset %d: %w", s.End, err)
	}
	old := c.Image()
	im, _ := metadata.Empty().Apply(s.End-1, s.Epoch, recs)
	c.publish(im, metadata.Diff(old, im))
	return nil
}

// Apply implements quorum.StateMachine.
func (c *cluster) Apply(e quorum.Entry) error {
	recs, err := decode(e.Data)
	if err != nil {
		return fmt.Errorf("metadata entry at offset %d: %w", e.Offset, err)
	}
	im, delta := c.Image().Apply(e.Offset, e.Epoch, recs)
	c.publish(im, delta)
	return nil
}

func (c *cluster) publish(im *metadata.Image, delta *metadata.Delta) {
	// Update the partitions first, so that a reader that sees a topic in the image also finds its
	// partitions.
	if fn := c.onChange.Load(); fn != nil {
		(*fn)(delta)
	}
	c.committed.Store(im)
	if c.head != nil && c.head.Offset() == im.Offset() {
		c.head = im // the images are equal; keep only one in memory
	}
}

// Snapshot implements quorum.StateMachine.
func (c *cluster) Snapshot() func() []byte {
	im := c.Image()
	return func() []byte { return EncodeRecords(im.Records()) }
}

// BecomeLeader implements quorum.StateMachine.
func (c *cluster) BecomeLeader(moldau.LeaderEpoch) {
	c.head = c.Image()
	if !c.hasLed {
		c.hasLed = true
		close(c.leading)
	}
}

// BecomeFollower implements quorum.StateMachine.
func (c *cluster) BecomeFollower() { c.head = nil }
