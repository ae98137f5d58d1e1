// Package quorum replicates the cluster metadata log. etcd/raft orders the entries, a commit log
// stores them, and a StateMachine applies them.
//
// A single goroutine, Run, owns the Raft node and the log and makes all calls to the state machine.
// Other goroutines reach it through a bounded inbox. A single-voter quorum uses the same code path
// as a larger one: it elects itself, appends, syncs and commits.
//
// Snapshots are written in the background as checkpoint files, after which the log is compacted.
// docs/format/quorum.md describes the files and the mapping from Raft indexes to log offsets.
package quorum

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
)

// Voter is a replica of the metadata log that takes part in elections. Its Raft ID is the first 8
// bytes of its directory ID, so a node with a replaced disk is a new voter with no earlier votes.
type Voter struct {
	ID        moldau.BrokerID
	Directory moldau.DirectoryID
}

// StateMachine is the replicated state machine. Its methods are never called concurrently. Open
// makes the first call to Restore, and Run makes all other calls.
//
// On the leader, the state machine also maintains the uncommitted state: the committed state plus
// all proposed entries. Commands are evaluated against it.
type StateMachine interface {
	// Restore replaces all state with s. s.Data is only valid during the call.
	Restore(s Snapshot) error
	// Apply applies a committed, durable entry, once per offset and in order. e.Data is only valid
	// during the call and is empty for Raft's internal entries. An error stops Run.
	Apply(e Entry) error
	// Snapshot captures the state as of the last Apply. The returned function encodes that state on
	// another goroutine, concurrently with later calls to Apply.
	Snapshot() (encode func() []byte)
	// BecomeLeader signals that this replica leads in epoch and has applied all entries of earlier
	// epochs. The uncommitted state starts as a copy of the committed state.
	BecomeLeader(epoch moldau.LeaderEpoch)
	// BecomeFollower signals loss of leadership. The uncommitted state must be discarded.
	BecomeFollower()
}

// Entry is a committed entry of the log.
type Entry struct {
	Offset moldau.Offset
	Epoch  moldau.LeaderEpoch
	Data   []byte // a list of records, see Records
}

// Snapshot is the state after applying all entries below End.
type Snapshot struct {
	End   moldau.Offset
	Epoch moldau.LeaderEpoch // of the last of those entries
	Data  []byte
}

// Options configures a Quorum. Zero durations and sizes select Kafka's defaults (C-4, C-10).
type Options struct {
	Env  env.Env
	Dir  string // holds quorum-state and checkpoints; created if absent
	Self Voter
	// Voters is the initial voter set, used only if the directory is new. It is empty for a replica
	// that will join an existing quorum.
	Voters    []Voter
	Log       Log // already open; the caller closes it after Run returns
	Machine   StateMachine
	Transport Transport // may be nil for a single-voter quorum
	Logger    *slog.Logger

	ElectionTimeout  time.Duration // controller.quorum.election.timeout.ms, 1 s
	SnapshotBytes    int64         // metadata.log.max.record.bytes.between.snapshots, 20 MiB
	SnapshotInterval time.Duration // metadata.log.max.snapshot.interval.ms, 1 h
}

// Errors returned for commands. ErrUnknownOutcome does not imply failure: the entry may have been
// committed or may commit later.
var (
	ErrNotLeader      = errors.New("this replica does not lead the metadata quorum")
	ErrUnknownOutcome = errors.New("the outcome is unknown: it may or may not be committed")
	ErrBusy           = errors.New("the metadata quorum has too many commands waiting")
	ErrStopped        = errors.New("the metadata quorum has stopped")
	ErrTooLarge       = errors.New("the metadata entry is too large")
	ErrVoterChange    = errors.New("another voter change is in progress")
	ErrDuplicateVoter = errors.New("the directory already belongs to a voter")
	ErrVoterNotFound  = errors.New("no voter has that directory")
)

// EntryBytesMax limits the data of one entry. It is ample for the 10,000 records that one command
// may produce (C-3).
const EntryBytesMax = 8 << 20

const (
	electionTicks           = 10
	messageBytesMax         = 1 << 20  // entry bytes per message, unless a single entry is larger
	applyBytesMax           = 4 << 20  // committed entry bytes per Ready
	inflightMax             = 256      // in-flight messages per follower
	pendingBytesMax         = 16 << 20 // uncommitted entry bytes; further commands stay queued
	commandsMax             = 4096     // queued commands; further ones get ErrBusy
	messagesMax             = 4096     // queued messages; further ones are dropped
	defaultElectionTimeout  = time.Second
	defaultSnapshotBytes    = 20 << 20
	defaultSnapshotInterval = time.Hour
)

// Quorum is one replica of the metadata log.
type Quorum struct {
	o       Options
	id      uint64
	tick    time.Duration
	node    *raft.RawNode
	storage *storage
	inbox   inbox
	status  atomic.Pointer[Status]

	// The remaining fields are owned by the Run goroutine.
	stopping <-chan struct{} // closed when Run's context ends
	state    state           // current state, possibly not yet persisted
	saved    state           // last state written to quorum-state
	applied  entryID

	leading          bool
	epoch            uint64 // the term in which this replica leads
	nextIndex        uint64 // the index of the leader's next entry
	pendingConfIndex uint64 // index of the last proposed voter change
	pending          []pendingProposal
	pendingBytes     int

	peers map[uint64]*peerTimes

	snapshotting      bool
	snapshotDone      chan snapshotResult
	snapshotWanted    bool      // take a snapshot even if none is due
	snapshotAt        time.Time // of the latest snapshot, or of Open
	appliedBytes      int64     // since the latest snapshot
	snapshotNotBefore time.Time // backoff after a full disk
}

// Open loads the replica from its directory and passes the newest checkpoint to
// StateMachine.Restore. Run applies later entries once they are known to be committed. If a file is
// corrupt or missing, the error names it.
func Open(o Options) (q *Quorum, err error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	id := raftID(o.Self.Directory)
	if err := checkIDs(o.Self, o.Voters); err != nil {
		return nil, err
	}
	fsys := o.Env.FS
	if err := ensureDir(fsys, o.Dir); err != nil {
		return nil, fmt.Errorf("quorum: %w", err)
	}
	snap, err := openCheckpoint(fsys, o.Dir)
	if err != nil {
		return nil, fmt.Errorf("quorum: %w", err)
	}
	st, err := openState(o, snap)
	if err != nil {
		return nil, fmt.Errorf("quorum: %w", err)
	}
	for _, v := range st.voters {
		if v.Directory != o.Self.Directory && o.Transport == nil {
			return nil, fmt.Errorf("quorum: %s lists another voter %d (directory %s), but no transport is configured",
				o.Dir, v.ID, v.Directory)
		}
	}
	q = &Quorum{
		o: o, id: id, tick: o.ElectionTimeout / electionTicks, state: st, saved: st,
		peers:        make(map[uint64]*peerTimes),
		snapshotDone: make(chan snapshotResult, 1),
		snapshotAt:   o.Env.Clock.Now(),
	}
	q.inbox.wake = make(chan struct{}, 1)
	if q.storage, err = openStorage(o.Log, o.Env.Clock, snap.entryID); err != nil {
		return nil, fmt.Errorf("quorum: %w", err)
	}
	q.storage.snapshot, q.storage.retryOnNoSpace = q.loadSnapshot, q.retryOnNoSpace
	if err := q.startNode(); err != nil {
		return nil, fmt.Errorf("quorum: %w", err)
	}
	if snap.index > 0 {
		if err := q.restore(snap); err != nil {
			return nil, fmt.Errorf("quorum: %w", err)
		}
		if err := q.compact(); err != nil {
			return nil, fmt.Errorf("quorum: %w", err)
		}
	}
	q.publishStatus()
	return q, nil
}

// ensureDir creates dir if it is absent and syncs its parent. Otherwise a power loss could remove
// the directory, and the replica would look new.
func ensureDir(fsys env.FS, dir string) error {
	if _, err := fsys.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := fsys.MkdirAll(dir); err != nil {
		return err
	}
	return fsys.SyncDir(filepath.Dir(dir))
}

// validate fills in defaults and checks the required options.
func (o *Options) validate() error {
	if o.ElectionTimeout <= 0 {
		o.ElectionTimeout = defaultElectionTimeout
	}
	if o.SnapshotBytes <= 0 {
		o.SnapshotBytes = defaultSnapshotBytes
	}
	if o.SnapshotInterval <= 0 {
		o.SnapshotInterval = defaultSnapshotInterval
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Log == nil || o.Machine == nil {
		return errors.New("quorum: Options.Log and Options.Machine are required")
	}
	return nil
}

// checkIDs rejects directory IDs whose Raft IDs are reserved or collide.
func checkIDs(self Voter, voters []Voter) error {
	seen := make(map[uint64]moldau.DirectoryID)
	for _, v := range append(slices.Clone(voters), self) {
		id := raftID(v.Directory)
		if id == raft.None || raft.IsLocalMsgTarget(id) {
			return fmt.Errorf("quorum: directory ID %s of node %d is reserved", v.Directory, v.ID)
		}
		if other, ok := seen[id]; ok && other != v.Directory {
			return fmt.Errorf("quorum: directory IDs %s and %s share their first 8 bytes; replace one of them", other, v.Directory)
		}
		seen[id] = v.Directory
	}
	return nil
}

// startNode creates the raft.RawNode from the persisted log and state.
func (q *Quorum) startNode() (err error) {
	defer q.storage.recoverError(&err)
	last, err := q.storage.Term(q.storage.last())
	if err != nil {
		return err
	}
	// A sole voter does not persist its vote for itself (see persist), so recover the term from the
	// last entry. With several voters, any vote is persisted before the entries of its term.
	if last > q.state.term {
		q.state.term, q.state.vote = last, 0
		if q.isSoleVoter() {
			q.state.vote = q.id
		}
	}
	commit := q.storage.snap.index // the first election establishes the actual commit index
	term, vote := q.state.term, q.state.vote
	q.storage.hard = &pb.HardState{Term: &term, Vote: &vote, Commit: &commit}
	q.storage.conf = confState(q.state.voters)
	q.node, err = raft.NewRawNode(&raft.Config{
		ID:                       q.id,
		ElectionTick:             electionTicks,
		HeartbeatTick:            1,
		Storage:                  q.storage,
		Applied:                  q.storage.snap.index,
		MaxSizePerMsg:            messageBytesMax,
		MaxCommittedSizePerReady: applyBytesMax,
		MaxInflightMsgs:          inflightMax,
		MaxInflightBytes:         pendingBytesMax,
		CheckQuorum:              true,
		PreVote:                  true,
		// Proposals depend on the leader's uncommitted state, so followers cannot create them.
		DisableProposalForwarding: true,
		StepDownOnRemoval:         true,
		Logger:                    raftLogger{q.o.Logger},
	})
	q.applied = q.storage.snap
	return err
}

// isSoleVoter reports whether this replica is the only voter.
func (q *Quorum) isSoleVoter() bool {
	return len(q.state.voters) == 1 && q.state.voters[0].Directory == q.o.Self.Directory
}
