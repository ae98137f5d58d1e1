// Package cluster holds a node's view of the cluster metadata and its membership in the cluster.
//
// [Metadata] is the state machine of the metadata quorum. It publishes an immutable image for
// readers, passes each committed change to one subscriber, and runs the controller's decisions on
// the quorum's loop. [Metadata.Register] adds this broker to the cluster and returns a [Member],
// through which the broker reports the state of its log directories. The quorum has a single voter,
// so every request to the controller is a local call.
//
// Tools use the package without a broker. [ReadMetadata] reads the metadata log of a running or
// stopped broker, and [Bootstrap] writes the first metadata log of a restored or imported
// directory.
package cluster

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"sync/atomic"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/quorum"
	"github.com/moldau/moldau/internal/proto/schema"
)

// MetadataDir is the subdirectory of metadata.log.dir that holds the metadata log. The name is not
// a valid partition directory name, and it differs from Apache Kafka's because the format differs.
const MetadataDir = "moldau-metadata"

// Metadata applies the metadata log to a metadata.Image. It is the quorum's state machine.
//
// It keeps two images. The committed image is visible to readers. The head image also includes the
// leader's uncommitted changes, and the controller bases its decisions on it.
type Metadata struct {
	quorum    *quorum.Quorum
	committed atomic.Pointer[metadata.Image]
	head      *metadata.Image // accessed only by the quorum's loop; nil unless leader
	// onChange is called on the quorum's loop for every committed change. It is nil until Subscribe
	// is called.
	onChange atomic.Pointer[func(*metadata.Delta)]
	leading  chan struct{} // closed when this replica first becomes leader
	hasLed   bool
}

// NewMetadata returns empty metadata. Only Image may be called before StartSingleVoter.
func NewMetadata() *Metadata {
	c := &Metadata{leading: make(chan struct{})}
	c.committed.Store(metadata.Empty())
	return c
}

// Image returns the latest committed metadata that this node has applied.
func (c *Metadata) Image() *metadata.Image { return c.committed.Load() }

// Quorum returns the status of the metadata quorum.
func (c *Metadata) Quorum() quorum.Status { return c.quorum.Status() }

// Change runs decide on the head image and proposes the records that it returns. It does not block.
// done is called once the records are committed and applied on this node, or with an error.
func (c *Metadata) Change(decide func(head *metadata.Image) []schema.Record, done func(error)) {
	var recs []schema.Record
	var offset moldau.Offset
	var epoch moldau.LeaderEpoch
	err := c.quorum.Submit(quorum.Command{
		Decide: func(o moldau.Offset, e moldau.LeaderEpoch) []byte {
			offset, epoch = o, e
			if c.head.Offset() < offset-1 {
				c.head, _ = c.head.Apply(offset-1, epoch, nil) // skip the quorum's control entries
			}
			recs = decide(c.head)
			return encode(recs)
		},
		Adopt: func() { c.head, _ = c.head.Apply(offset, epoch, recs) },
		Done:  func(_ moldau.Offset, err error) { done(err) },
	})
	if err != nil {
		done(err)
	}
}

// changeAndWait calls Change and waits for the result.
func (c *Metadata) changeAndWait(decide func(head *metadata.Image) []schema.Record) error {
	done := make(chan error, 1)
	c.Change(decide, func(err error) { done <- err })
	return <-done
}

// Subscribe calls fn with a delta that holds the entire current image, and then with every
// committed change.
func (c *Metadata) Subscribe(fn func(*metadata.Delta)) error {
	return c.changeAndWait(func(*metadata.Image) []schema.Record {
		// This runs on the quorum's loop, so no change can commit between the next two statements.
		fn(metadata.Diff(metadata.Empty(), c.Image()))
		c.onChange.Store(&fn)
		return nil
	})
}

// EncodeRecords serializes metadata records in the format of a metadata snapshot.
func EncodeRecords(recs iter.Seq[schema.Record]) []byte { return encode(slices.Collect(recs)) }

func encode(recs []schema.Record) []byte {
	var data, buf []byte
	for _, r := range recs {
		buf = schema.Append(buf[:0], r)
		data = quorum.AppendRecord(data, buf)
	}
	return data
}

// DecodeRecords parses the output of EncodeRecords.
func DecodeRecords(data []byte) ([]schema.Record, error) {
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
func (c *Metadata) Restore(s quorum.Snapshot) error {
	recs, err := DecodeRecords(s.Data)
	if err != nil {
		return fmt.Errorf("metadata snapshot below offset %d: %w", s.End, err)
	}
	old := c.Image()
	im, _ := metadata.Empty().Apply(s.End-1, s.Epoch, recs)
	c.publish(im, metadata.Diff(old, im))
	return nil
}

// Apply implements quorum.StateMachine.
func (c *Metadata) Apply(e quorum.Entry) error {
	recs, err := DecodeRecords(e.Data)
	if err != nil {
		return fmt.Errorf("metadata entry at offset %d: %w", e.Offset, err)
	}
	im, delta := c.Image().Apply(e.Offset, e.Epoch, recs)
	c.publish(im, delta)
	return nil
}

func (c *Metadata) publish(im *metadata.Image, delta *metadata.Delta) {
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
func (c *Metadata) Snapshot() func() []byte {
	im := c.Image()
	return func() []byte { return EncodeRecords(im.Records()) }
}

// BecomeLeader implements quorum.StateMachine.
func (c *Metadata) BecomeLeader(moldau.LeaderEpoch) {
	c.head = c.Image()
	if !c.hasLed {
		c.hasLed = true
		close(c.leading)
	}
}

// BecomeFollower implements quorum.StateMachine.
func (c *Metadata) BecomeFollower() { c.head = nil }

// StartSingleVoter starts a quorum whose only voter is this replica and waits until it is the
// leader. The quorum runs until stop is called. If it exits with an error before that, the error is
// passed to onFailure.
func (c *Metadata) StartSingleVoter(o quorum.Options, onFailure func(error)) (stop func(), err error) {
	o.Voters, o.Machine = []quorum.Voter{o.Self}, c
	if c.quorum, err = quorum.Open(o); err != nil {
		return nil, fmt.Errorf("metadata log %s: %w", o.Dir, err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	o.Env.Go("quorum", func() { // ends with ctx
		err := c.quorum.Run(ctx)
		if err != nil {
			onFailure(fmt.Errorf("metadata log %s: %w", o.Dir, err))
		}
		ended <- err
	})
	select {
	case <-c.leading:
		return func() { cancel(); <-ended }, nil
	case err := <-ended:
		cancel()
		return nil, fmt.Errorf("metadata log %s: %w", o.Dir, err)
	}
}
