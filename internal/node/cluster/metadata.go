// Package cluster holds a node's view of the cluster metadata and its membership in the cluster.
//
// [Metadata] is the state machine of the metadata quorum. It publishes an immutable image for
// readers and passes committed changes to one subscriber. On the quorum's leader, which is the
// active controller, it also runs the controller's decisions on the quorum's loop.
//
// [Controller] is the active controller's service to the brokers: it handles their requests, fences
// those that die or fall silent, and runs periodic maintenance. [Member] is the broker's side: it
// registers, sends heartbeats and performs a controlled shutdown. Both only perform the I/O for
// decisions of core/controller. They communicate through [ControllerClient] with Kafka's requests,
// also when they are in the same process.
//
// Tools use the package without a broker. [ReadMetadata] reads the metadata log of a running or
// stopped broker, and [Bootstrap] writes the first metadata log of a restored or imported
// directory.
package cluster

import (
	"context"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/quorum"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/schema"
)

// MetadataDir is the subdirectory of metadata.log.dir that holds the metadata log. The name is not
// a valid partition directory name, and it differs from Apache Kafka's because the format differs.
const MetadataDir = "moldau-metadata"

// Metadata applies the metadata log to a metadata.Image. It is the quorum's state machine.
//
// It keeps three images. The head image includes the leader's uncommitted changes, and the
// controller bases its decisions on it. The committed image follows the log. The published image is
// the last committed one that the subscriber has processed, and is visible to request handlers.
type Metadata struct {
	quorum    atomic.Pointer[quorum.Quorum]
	self      quorum.Voter
	rand      func([]byte)
	publisher publisher
	deletions deletions
	committed watched[*metadata.Image]
	// activeEpoch is the quorum epoch in which this node is the active controller, or notActive.
	activeEpoch     watched[ident.LeaderEpoch]
	head            *metadata.Image // accessed only by the quorum's loop; nil unless leader
	readsRemoteLogs sync.Map        // node ID to bool; see RecordHello
}

const notActive ident.LeaderEpoch = -1

// NewMetadata returns empty metadata. Only Image, Committed and Await may be called before Open or
// Start.
func NewMetadata() *Metadata {
	c, empty := new(Metadata), metadata.Empty()
	c.committed.store(empty)
	c.publisher.published.store(empty)
	c.activeEpoch.store(notActive)
	return c
}

// Open opens a replica of the metadata quorum with c as its state machine. The caller must run it.
func (c *Metadata) Open(o quorum.Options) (*quorum.Quorum, error) {
	o.Machine, c.self, c.publisher.spawn = c, o.Self, o.Env.Go
	o.History = c
	c.rand = o.Env.Rand
	q, err := quorum.Open(o)
	if err != nil {
		return nil, fmt.Errorf("metadata log %s: %w", o.Dir, err)
	}
	c.quorum.Store(q)
	return q, nil
}

// Start opens the replica and runs it until stop is called. It does not wait for a leader. If the
// replica exits with an error, the error is passed to onFailure.
func (c *Metadata) Start(o quorum.Options, onFailure func(error)) (stop func(), err error) {
	q, err := c.Open(o)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	o.Env.Go("quorum", func() { // ends with ctx
		defer close(ended)
		if err := q.Run(ctx); err != nil {
			onFailure(fmt.Errorf("metadata log %s: %w", o.Dir, err))
		}
	})
	return func() { cancel(); <-ended }, nil
}

// Image returns the latest committed metadata that the subscriber has processed. A reader that sees
// a topic in it therefore also finds the topic's partitions.
func (c *Metadata) Image() *metadata.Image { return c.publisher.published.load() }

// Committed returns the latest committed metadata that this node has. It may be newer than Image.
func (c *Metadata) Committed() *metadata.Image { return c.committed.load() }

// Await waits until Image satisfies reached. It returns the cause of ctx if ctx ends first.
func (c *Metadata) Await(ctx context.Context, reached func(*metadata.Image) bool) error {
	return c.publisher.published.await(ctx, reached)
}

// AwaitActive waits until this node is the active controller, or returns the cause of ctx.
func (c *Metadata) AwaitActive(ctx context.Context) error {
	return c.activeEpoch.await(ctx, func(epoch ident.LeaderEpoch) bool { return epoch != notActive })
}

// IsActive reports whether this node is the active controller, as far as it knows.
func (c *Metadata) IsActive() bool { return c.activeEpoch.load() != notActive }

// ControllerEpoch returns the quorum epoch of the active controller, or 0 if this node knows none.
func (c *Metadata) ControllerEpoch() ident.LeaderEpoch {
	if status := c.Quorum(); status.Leader != nil {
		return status.Epoch
	}
	return 0
}

// IsEmpty reports whether the metadata log lacks the bootstrap records, as in a new cluster.
func (c *Metadata) IsEmpty() bool { return isEmpty(c.Committed()) }

func isEmpty(im *metadata.Image) bool { return im.Feature(controller.MetadataVersionFeature) == 0 }

// Subscribe calls fn with a delta that holds the entire current image. Afterwards fn receives the
// committed changes on another goroutine, one call at a time. It may block without delaying the
// quorum; the changes that are committed meanwhile are combined into one delta. unsubscribe waits
// for a call in progress. There can be only one subscriber.
func (c *Metadata) Subscribe(fn func(*metadata.Delta)) (unsubscribe func()) {
	c.publisher.subscribe(fn)
	return c.publisher.unsubscribe
}

// Quorum returns the status of the metadata quorum.
func (c *Metadata) Quorum() quorum.Status { return c.Raft().Status() }

// Raft returns this node's replica of the metadata quorum, or nil before Open.
func (c *Metadata) Raft() *quorum.Quorum { return c.quorum.Load() }

// Change runs decide on the head image and proposes the records that it returns. It does not block.
// done is called once the records are part of Committed, or with an error of quorum.Command, which
// is quorum.ErrNotLeader unless this node is the active controller. Neither function may block.
func (c *Metadata) Change(decide func(head *metadata.Image) []schema.Record, done func(error)) {
	var recs []schema.Record
	var offset moldau.Offset
	var epoch ident.LeaderEpoch
	err := c.Raft().Submit(quorum.Command{
		Decide: func(o moldau.Offset, e ident.LeaderEpoch) []byte {
			offset, epoch = o, e
			if c.head.Offset() < offset-1 {
				c.head, _ = c.head.Apply(offset-1, epoch, nil) // skip the quorum's control entries
			}
			recs = c.head.WithSpan(decide(c.head), epoch, c.random)
			return EncodeRecords(slices.Values(recs))
		},
		Adopt: func() { c.head, _ = c.head.Apply(offset, epoch, recs) },
		Done:  func(_ moldau.Offset, err error) { done(err) },
	})
	if err != nil {
		done(err)
	}
}

func (c *Metadata) random() uint64 {
	var b [8]byte
	c.rand(b[:])
	return binary.BigEndian.Uint64(b[:])
}

// Restore implements quorum.StateMachine.
func (c *Metadata) Restore(s quorum.Snapshot) error {
	im, err := loadImage(s)
	if err != nil {
		return fmt.Errorf("metadata snapshot below offset %d: %w", s.End, err)
	}
	c.commit(metadata.Diff(c.Committed(), im))
	return nil
}

// Apply implements quorum.StateMachine.
func (c *Metadata) Apply(e quorum.Entry) error {
	recs, err := DecodeRecords(e.Data)
	if err != nil {
		return fmt.Errorf("metadata entry at offset %d: %w", e.Offset, err)
	}
	if !c.Committed().CanFollow(recs) {
		return fmt.Errorf("%w: the entry at offset %d follows other changes", quorum.ErrDiverged, e.Offset)
	}
	c.deletions.add(recs)
	_, delta := c.Committed().Apply(e.Offset, e.Epoch, recs)
	c.commit(delta)
	return nil
}

func (c *Metadata) commit(delta *metadata.Delta) {
	if c.head != nil && c.head.Offset() == delta.New.Offset() {
		c.head = delta.New // the images are equal; keep only one in memory
	}
	c.committed.store(delta.New)
	c.publisher.offer(delta)
}

// Snapshot implements quorum.StateMachine.
func (c *Metadata) Snapshot() iter.Seq[[]byte] { return EncodeEach(c.Committed().Records()) }

// BecomeLeader implements quorum.StateMachine.
func (c *Metadata) BecomeLeader(epoch ident.LeaderEpoch) {
	c.head = c.Committed()
	c.activeEpoch.store(epoch)
}

// BecomeFollower implements quorum.StateMachine.
func (c *Metadata) BecomeFollower() {
	c.head = nil
	c.activeEpoch.store(notActive)
}
