// Package quorum replicates the cluster metadata log. etcd/raft orders the entries, a commit log
// stores them, and a StateMachine applies them.
//
// A single goroutine, Run, owns the Raft node and the log and makes all calls to the state machine.
// Other goroutines reach it through a bounded inbox. Run is a loop around [Quorum.Step], which
// makes every decision and waits for nothing but the disk, so a simulator can drive many replicas
// from one thread. A single-voter quorum uses the same code path as a larger one: it elects itself,
// appends, syncs and commits.
//
// The leader pushes entries to the voters. Every other replica is an observer: it finds the leader
// through seed addresses and fetches committed entries with a long poll. An observer is a Raft
// follower that the leader does not track, and a fetch response is an ordinary Raft message, so an
// observer becomes a voter without copying anything again (docs/internals/quorum.md).
//
// The package runs the election timers itself. Followers forget a leader whose process has exited
// or that has been silent for the election timeout, and campaign one after another.
//
// Snapshots are written in the background as checkpoint files, after which the log is compacted. A
// replica that needs compacted entries downloads the leader's checkpoint in chunks.
// docs/internals/format/quorum.md describes the files and the mapping from Raft indexes to log
// offsets.
package quorum

import (
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unicode"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/peer"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Voter is a replica of the metadata log that takes part in elections. Its Raft ID is the first 8
// bytes of its directory ID, so a node with a replaced disk is a new voter with no earlier votes.
// The type also identifies observers.
type Voter struct {
	ID        ident.BrokerID
	Directory ident.DirectoryID
	// Endpoints are its controller listeners or, without any, its listeners for brokers. They are
	// empty on a node that is only a broker.
	Endpoints ident.Endpoints
}

// String returns the node ID and the endpoints, for messages.
func (v Voter) String() string {
	switch {
	case v.Endpoints == "":
		return fmt.Sprintf("node %d", v.ID)
	case v.ID == ident.NoBroker:
		return string(v.Endpoints)
	}
	return fmt.Sprintf("node %d at %s", v.ID, v.Endpoints)
}

// StateMachine is the replicated state machine. Its methods are never called concurrently. Open
// makes the first call to Restore, and Run makes all other calls.
//
// On the leader, the state machine also maintains the uncommitted state: the committed state plus
// all proposed entries. Commands are evaluated against it.
type StateMachine interface {
	// Restore replaces all state with s. It must not change the state after an error in s.Records.
	Restore(s Snapshot) error
	// Apply applies a committed, durable entry, once per offset and in order. e.Data is only valid
	// during the call and is empty for Raft's internal entries. An error stops Run.
	Apply(e Entry) error
	// Snapshot captures the state as of the last Apply. The returned sequence encodes that state on
	// another goroutine, concurrently with later calls to Apply. It is used twice and must yield the
	// same records. Each record is only used until the next one.
	Snapshot() (records iter.Seq[[]byte])
	// BecomeLeader signals that this replica leads in epoch and has applied all entries of earlier
	// epochs. The uncommitted state starts as a copy of the committed state.
	BecomeLeader(epoch ident.LeaderEpoch)
	// BecomeFollower signals loss of leadership. The uncommitted state must be discarded.
	BecomeFollower()
}

// Entry is a committed entry of the log.
type Entry struct {
	Offset moldau.Offset
	Epoch  ident.LeaderEpoch
	Data   []byte // a list of records, see Records
}

// Snapshot is the state after applying all entries below End.
type Snapshot struct {
	End   moldau.Offset
	Epoch ident.LeaderEpoch // of the last of those entries
	// Records reads the records from the snapshot's file. Each one is valid until the next.
	Records iter.Seq2[[]byte, error]
}

// Options configures a Quorum. Zero durations and sizes select Kafka's defaults (C-4, C-10).
type Options struct {
	Env  env.Env
	Dir  string // holds quorum-state and checkpoints; created if absent
	Self Voter
	// Voters is the initial voter set, used only if the directory is new. All replicas that state
	// it must state the same set. Without it, a replica starts as an observer and learns the set.
	Voters []Voter
	// Seeds are addresses of other replicas, which are asked for the leader like the known voters.
	Seeds   []string
	Log     Log // already open; the caller closes it after Run returns
	Machine StateMachine
	History History // detects diverged replicas; without it, only indexes and terms are compared
	Logger  *slog.Logger
	// Dialer connects to other replicas, unless Transport replaces the network. A quorum with
	// neither has a single voter.
	Dialer    *peer.Dialer
	Transport Transport

	ElectionTimeout    time.Duration // controller.quorum.election.timeout.ms, 1 s
	SnapshotBytes      int64         // metadata.log.max.record.bytes.between.snapshots, 20 MiB
	SnapshotInterval   time.Duration // metadata.log.max.snapshot.interval.ms, 1 h
	SnapshotChunkBytes int           // controller.quorum.fetch.snapshot.max.bytes, 1 MiB

	// IsDiskHung, if set, reports whether some file operation of the node has been blocked for
	// seconds. While a Step is blocked on the disk, a timer repeats the replica's heartbeats for
	// five election timeouts, or for only one if the disk is hung. It must be safe for concurrent
	// use.
	IsDiskHung func() bool
	// IsDiskWorking, if set, reports whether the device of Dir is completing much work. A blocked Step
	// then only waits in its queue, and the heartbeats go on for up to a minute. It must be safe for
	// concurrent use.
	IsDiskWorking func() bool

	// Applied lists changes that the node is known to have applied before. They tell a replica that was
	// killed that its last entries are committed, so that no leader overwrites them unnoticed.
	Applied []staterecord.Position

	// CheckEmptyLog, if set, is called when an initial voter finds its log empty. It returns an error if
	// the node has been used before, so that a lost log does not start the cluster afresh.
	CheckEmptyLog func() error
}

// Errors returned for commands. ErrUnknownOutcome does not imply failure: the entry may have been
// committed or may commit later.
var (
	ErrNotLeader          = errors.New("this replica does not lead the metadata quorum")
	ErrUnknownOutcome     = errors.New("the outcome is unknown: it may or may not be committed")
	ErrBusy               = errors.New("the metadata quorum has too many commands waiting")
	ErrStopped            = errors.New("the metadata quorum has stopped")
	ErrTooLarge           = errors.New("the metadata entry is too large")
	ErrVoterChange        = errors.New("another voter change is in progress")
	ErrDuplicateVoter     = errors.New("the node is already a voter")
	ErrVoterNotFound      = errors.New("no voter has that directory")
	ErrVoterNotReady      = errors.New("the voter change would put the quorum at risk")
	ErrInvalidVoterChange = errors.New("the voter change is not possible")
	ErrNoLeader           = errors.New("the metadata quorum has no leader")
)

// EntryBytesMax limits the data of one entry. That is enough to change the leader and the ISR of
// about 400,000 partitions at once.
const EntryBytesMax = 32 << 20

// checkQuorumTicks is the number of heartbeats after which a leader without a response from a majority
// resigns. The margin lets the voters reconnect after an outage of one election timeout.
const checkQuorumTicks = electionTicks + 3

const (
	electionTicks           = 10       // heartbeat intervals per election timeout
	messageBytesMax         = 1 << 20  // entry bytes per message, unless a single entry is larger
	applyBytesMax           = 4 << 20  // committed entry bytes per Ready
	inflightMax             = 256      // in-flight messages per follower
	pendingBytesMax         = 16 << 20 // uncommitted entry bytes; further commands stay queued
	commandsMax             = 4096     // queued commands; further ones get ErrBusy
	eventsMax               = 4096     // queued messages; further ones are dropped
	electionTimeoutMin      = 50 * time.Millisecond
	defaultElectionTimeout  = time.Second
	defaultSnapshotBytes    = 20 << 20
	defaultSnapshotInterval = time.Hour
)

// Quorum is one replica of the metadata log.
type Quorum struct {
	opt       Options
	id        uint64        // this replica's Raft ID
	heartbeat time.Duration // the interval between heartbeats
	node      *raft.RawNode
	storage   *storage
	network   *network // nil unless Options.Dialer is in use
	inbox     inbox
	published published // the status that other goroutines read
	keepalive keepalive // repeats heartbeats while a step is blocked

	// The remaining fields are owned by the Run goroutine.
	state   state         // the current term, vote and voters, possibly not yet persisted
	saved   state         // last state written to quorum-state
	applied entryID       // the index and term of the last entry that the state machine has applied
	stalled *stalledReady // nil unless the disk is full

	// now is the time for which the loop has been running, without its pauses. Timeouts refer to
	// it.
	now       time.Duration
	steppedAt time.Time // when now was last advanced
	election  election
	listening listening           // on the leader, measures the silence of the other replicas
	fetcher   fetcher             // this replica's own fetch requests
	parked    []parkedFetch       // fetches of other replicas that wait for news
	contacts  map[uint64]*contact // what other replicas' messages have told, by Raft ID

	leaderLog          leaderLog // what has been logged about the leader
	warnedMisaddressed bool      // a message for an earlier disk of this node has been logged
	replayed           bool      // the entries that were known to be committed at Open have been applied

	leading          bool              // this replica is the Raft leader and has applied its whole log
	epoch            uint64            // the term in which this replica leads
	nextIndex        uint64            // the index of the leader's next entry
	pendingConfIndex uint64            // index of the last proposed voter change
	pending          []pendingProposal // proposed but not yet applied, oldest first
	pendingBytes     int
	confirmations    confirmations // callers that wait for a majority to confirm this leader
	transfer         *transfer     // nil unless leadership is being transferred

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
	// A crash while a downloaded checkpoint replaces the log also leaves the log empty. Only a
	// checkpoint that names other voters can have been downloaded.
	downloaded := slices.ContainsFunc(snap.voters, func(v Voter) bool { return v.Directory != o.Self.Directory })
	startsFromScratch := len(o.Voters) > 0 && o.Log.End() == 0 && !downloaded
	if startsFromScratch && o.CheckEmptyLog != nil {
		if err := o.CheckEmptyLog(); err != nil {
			return nil, err
		}
	}
	st, err := openState(o, snap)
	if err != nil {
		return nil, fmt.Errorf("quorum: %w", err)
	}
	for _, v := range st.voters {
		if v.Directory != o.Self.Directory && o.Transport == nil && o.Dialer == nil {
			return nil, fmt.Errorf("quorum: %s lists another voter %d (directory %s), but no transport is configured",
				o.Dir, v.ID, v.Directory)
		}
	}
	q = &Quorum{
		opt:          o,
		id:           id,
		heartbeat:    o.ElectionTimeout / electionTicks,
		state:        st,
		saved:        st,
		steppedAt:    o.Env.Clock.Now(),
		contacts:     make(map[uint64]*contact),
		snapshotDone: make(chan snapshotResult, 1),
		snapshotAt:   o.Env.Clock.Now(),
	}
	q.inbox.wake = env.NewSignal()
	if q.storage, err = openStorage(o.Log, o.Env.Clock, snap.entryID); err != nil {
		return nil, fmt.Errorf("quorum: %w", err)
	}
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
	if o.Transport == nil && o.Dialer != nil {
		q.network = newNetwork(o.Dialer, q.PeerExited)
		q.opt.Transport = q.network
	}
	q.scheduleCampaign(raft.None /* lost leader */)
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
	o.ElectionTimeout = max(o.ElectionTimeout, electionTimeoutMin)
	if o.SnapshotChunkBytes <= 0 {
		o.SnapshotChunkBytes = messageBytesMax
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

// checkIDs rejects directory IDs whose Raft IDs are reserved or collide, and invalid endpoints.
func checkIDs(self Voter, voters []Voter) error {
	seen := make(map[uint64]ident.DirectoryID)
	for _, v := range append(slices.Clone(voters), self) {
		id := raftID(v.Directory)
		if id == raft.None || raft.IsLocalMsgTarget(id) {
			return fmt.Errorf("quorum: directory ID %s of node %d is reserved", v.Directory, v.ID)
		}
		if err := checkEndpoints(v); err != nil {
			return err
		}
		if other, ok := seen[id]; ok && other != v.Directory {
			return fmt.Errorf("quorum: directory IDs %s and %s share their first 8 bytes; replace one of them",
				other, v.Directory)
		}
		seen[id] = v.Directory
	}
	return nil
}

// checkEndpoints rejects endpoints that could not be stored, or printed in a message.
func checkEndpoints(v Voter) error {
	switch {
	case len(v.Endpoints) > endpointsLenMax:
		return fmt.Errorf("quorum: the endpoints of node %d are longer than %d bytes", v.ID, endpointsLenMax)
	case strings.ContainsFunc(string(v.Endpoints), unicode.IsControl):
		return fmt.Errorf("quorum: the endpoints of node %d have a control character", v.ID)
	}
	return nil
}

// startNode creates the raft.RawNode from the persisted log and state.
func (q *Quorum) startNode() (err error) {
	defer q.storage.recoverError(&err)
	lastTerm, err := q.storage.Term(q.storage.last())
	if err != nil {
		return err
	}
	// A sole voter does not persist its vote for itself, so recover the term from the
	// last entry. With several voters, any vote is persisted before the entries of its term.
	if lastTerm > q.state.term {
		q.state.term, q.state.vote = lastTerm, 0
		if q.isSoleVoter() {
			q.state.vote = q.id
		}
	}
	// This is a lower bound; the leader knows the actual commit index.
	// Each entry records the commit index at the time of its write, and quorum-state an applied
	// index.
	recorded := max(q.storage.commit, q.state.applied)
	commit := max(q.storage.snap.index, min(recorded, q.storage.last()))
	commit = max(commit, q.lastApplied()) // from Options.Applied
	term, vote := q.state.term, q.state.vote
	q.storage.hard = &pb.HardState{Term: &term, Vote: &vote, Commit: &commit}
	q.storage.conf = confState(q.state.voters)
	q.node, err = raft.NewRawNode(&raft.Config{
		ID:                       q.id,
		ElectionTick:             checkQuorumTicks,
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
		Logger:                    raftLogger{q.opt.Logger, func() []Voter { return q.state.voters }},
	})
	q.applied = q.storage.snap
	q.election.term, q.election.vote = term, vote
	return err
}

// addressOf returns the address at which this replica reaches v, or "" if v has none.
func (q *Quorum) addressOf(v Voter) string {
	if q.opt.Dialer == nil {
		return v.Endpoints.Address("" /* listener */)
	}
	return q.opt.Dialer.AddressOf(v.Endpoints)
}

// isVoter reports whether this replica is in the voter set that it knows.
func (q *Quorum) isVoter() bool { return indexOfVoter(q.state.voters, q.id) >= 0 }

// isSoleVoter reports whether this replica is the only voter.
func (q *Quorum) isSoleVoter() bool {
	return len(q.state.voters) == 1 && q.state.voters[0].Directory == q.opt.Self.Directory
}
