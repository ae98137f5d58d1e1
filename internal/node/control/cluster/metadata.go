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
// stopped broker, and [Bootstrap] writes the first metadata log of a restored directory.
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
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/control/quorum"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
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
	quorum    atomic.Pointer[quorum.Quorum] // nil before Open
	self      quorum.Voter                  // this node's identity in the quorum
	rand      func([]byte)                  // fills a slice with random bytes
	publisher publisher                     // calls the subscriber, and holds the published image
	deletions deletions                     // the topics whose deletion the node applied while it was starting
	committed watched[*metadata.Image]      // the committed image
	// activeEpoch is the quorum epoch in which this node is the active controller, or notActive.
	activeEpoch  watched[ident.LeaderEpoch]
	head         *metadata.Image // accessed only by the quorum's loop; nil unless leader
	nodeVersions sync.Map        // node ID to the highest level of moldau.version that the node supports (int16)
	// schemaIDEpoch is the latest epoch in which this node has given out a schema ID. The quorum's loop owns it.
	schemaIDEpoch ident.LeaderEpoch
	dedicated     sync.Map // node ID to whether its Hello says that it lacks the broker role
	foundingLevel int16    // of moldau.version, if this node writes the first records of the cluster
}

const notActive ident.LeaderEpoch = -1

// NewMetadata returns empty metadata. Only Image, Committed and Await may be called before Open or
// Start.
func NewMetadata() *Metadata {
	md, empty := new(Metadata), metadata.Empty()
	md.committed.store(empty)
	md.publisher.published.store(empty)
	md.activeEpoch.store(notActive)
	md.foundingLevel = wire.MoldauVersionMax
	return md
}

// Open opens a replica of the metadata quorum with md as its state machine. The caller must run it.
func (md *Metadata) Open(o quorum.Options) (*quorum.Quorum, error) {
	o.Machine = md
	o.History = md // lets the quorum tell apart diverged logs that have the same offsets and epochs
	md.self = o.Self
	md.publisher.env = o.Env
	md.rand = o.Env.Rand
	q, err := quorum.Open(o)
	if err != nil {
		return nil, fmt.Errorf("metadata log %s: %w", o.Dir, err)
	}
	md.quorum.Store(q)
	return q, nil
}

// Start opens the replica and runs it until stop is called. It does not wait for a leader. If the
// replica exits with an error, the error is passed to onFailure.
func (md *Metadata) Start(o quorum.Options, onFailure func(error)) (stop func(), err error) {
	q, err := md.Open(o)
	if err != nil {
		return nil, err
	}
	tasks := env.NewTasks(context.Background(), o.Env)
	tasks.Go("quorum", func(ctx context.Context) {
		if err := q.Run(ctx); err != nil {
			onFailure(fmt.Errorf("metadata log %s: %w", o.Dir, err))
		}
	})
	return tasks.Stop, nil
}

// Image returns the latest committed metadata that the subscriber has processed. A reader that sees
// a topic in it therefore also finds the topic's partitions.
func (md *Metadata) Image() *metadata.Image { return md.publisher.published.load() }

// Committed returns the latest committed metadata that this node has. It may be newer than Image.
func (md *Metadata) Committed() *metadata.Image { return md.committed.load() }

// Await waits until Image satisfies reached. It returns the cause of ctx if ctx ends first.
func (md *Metadata) Await(ctx context.Context, reached func(*metadata.Image) bool) error {
	return md.publisher.published.await(ctx, reached)
}

// AwaitActive waits until this node is the active controller, or returns the cause of ctx.
func (md *Metadata) AwaitActive(ctx context.Context) error {
	return md.activeEpoch.await(ctx, func(epoch ident.LeaderEpoch) bool { return epoch != notActive })
}

// IsActive reports whether this node is the active controller, as far as it knows.
func (md *Metadata) IsActive() bool { return md.activeEpoch.load() != notActive }

// ControllerEpoch returns the quorum epoch of the active controller, or 0 if this node knows none.
func (md *Metadata) ControllerEpoch() ident.LeaderEpoch {
	if status := md.Quorum(); status.Leader != nil {
		return status.Epoch
	}
	return 0
}

// IsEmpty reports whether the metadata log lacks the bootstrap records, as in a new cluster.
func (md *Metadata) IsEmpty() bool { return isEmpty(md.Committed()) }

func isEmpty(im *metadata.Image) bool { return im.Feature(controller.MetadataVersionFeature) == 0 }

// Subscribe calls fn with a delta that holds the entire current image. Afterwards fn receives the
// committed changes on another goroutine, one call at a time. It may block without delaying the
// quorum; the changes that are committed meanwhile are combined into one delta. unsubscribe waits
// for a call in progress. There can be only one subscriber.
func (md *Metadata) Subscribe(fn func(*metadata.Delta)) (unsubscribe func()) {
	md.publisher.subscribe(fn)
	return md.publisher.unsubscribe
}

// Quorum returns the status of the metadata quorum.
func (md *Metadata) Quorum() quorum.Status { return md.Raft().Status() }

// Raft returns this node's replica of the metadata quorum, or nil before Open.
func (md *Metadata) Raft() *quorum.Quorum { return md.quorum.Load() }

// Change runs decide on the head image and proposes the records that it returns. It does not block.
// done is called once the records are part of Committed, or with an error of quorum.Command, which
// is quorum.ErrNotLeader unless this node is the active controller. Neither function may block.
func (md *Metadata) Change(decide func(head *metadata.Image) []staterecord.Record, done func(error)) {
	var recs []staterecord.Record
	var offset moldau.Offset
	var epoch ident.LeaderEpoch
	err := md.Raft().Submit(quorum.Command{
		Decide: func(o moldau.Offset, e ident.LeaderEpoch) []byte {
			offset, epoch = o, e
			if md.head.Offset() < offset-1 {
				md.head, _ = md.head.Apply(offset-1, epoch, nil) // skip the quorum's control entries
			}
			// WithSpan may add a record with a random ID, which tells this history of the metadata
			// from others.
			recs = md.head.WithSpan(decide(md.head), epoch, md.random)
			return EncodeRecords(slices.Values(recs))
		},
		Adopt: func() { md.head, _ = md.head.Apply(offset, epoch, recs) },
		Done:  func(_ moldau.Offset, err error) { done(err) },
	})
	if err != nil {
		done(err)
	}
}

func (md *Metadata) random() uint64 {
	var b [8]byte
	md.rand(b[:])
	return binary.BigEndian.Uint64(b[:])
}

// Restore replaces the committed image with that of a snapshot. It implements quorum.StateMachine.
func (md *Metadata) Restore(s quorum.Snapshot) error {
	im, err := loadImage(s)
	if err != nil {
		return fmt.Errorf("metadata snapshot below offset %d: %w", s.End, err)
	}
	return md.commit(metadata.Diff(md.Committed(), im))
}

// Apply implements quorum.StateMachine.
func (md *Metadata) Apply(e quorum.Entry) error {
	recs, err := DecodeRecords(e.Data)
	if err != nil {
		return fmt.Errorf("metadata entry at offset %d: %w", e.Offset, err)
	}
	// An entry may name the change that it follows. A mismatch means that the logs have diverged.
	if !md.Committed().CanFollow(recs) {
		return fmt.Errorf("%w: the entry at offset %d follows other changes", quorum.ErrDiverged, e.Offset)
	}
	md.deletions.add(recs)
	_, delta := md.Committed().Apply(e.Offset, e.Epoch, recs)
	return md.commit(delta)
}

func (md *Metadata) commit(delta *metadata.Delta) error {
	if err := controller.CheckSupported(delta.New); err != nil {
		return err
	}
	if md.head != nil && md.head.Offset() == delta.New.Offset() {
		md.head = delta.New // the images are equal; keep only one in memory
	}
	md.committed.store(delta.New)
	md.publisher.offer(delta)
	return nil
}

// Snapshot implements quorum.StateMachine.
func (md *Metadata) Snapshot() iter.Seq[[]byte] { return EncodeEach(md.Committed().Records()) }

// BecomeLeader implements quorum.StateMachine.
func (md *Metadata) BecomeLeader(epoch ident.LeaderEpoch) {
	md.head = md.Committed()
	md.activeEpoch.store(epoch)
}

// BecomeFollower implements quorum.StateMachine.
func (md *Metadata) BecomeFollower() {
	md.head = nil
	md.activeEpoch.store(notActive)
}
