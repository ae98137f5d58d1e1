package quorum

import (
	"cmp"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"github.com/moldau/moldau"
)

// Status holds the data for a DescribeQuorum response (C-13).
type Status struct {
	Leader  *Voter // nil if unknown
	Epoch   moldau.LeaderEpoch
	Leading bool // this replica leads and has applied all earlier epochs

	Start, End    moldau.Offset // local log range; a checkpoint covers offsets below Start
	HighWatermark moldau.Offset // offset after the last entry known to be committed

	Voters []VoterStatus // sorted by node and directory

	CommandsWaiting, CommandsMax int
}

// VoterStatus is the replication progress of a voter. End and the timestamps are -1 unless this
// replica is the leader and has received a message from the voter.
type VoterStatus struct {
	Voter
	End          moldau.Offset
	LastFetch    moldau.Timestamp // time of the voter's last message
	LastCaughtUp moldau.Timestamp // time of its last message while fully caught up
}

// peerTimes holds the directory ID and activity timestamps of another replica.
type peerTimes struct {
	directory               moldau.DirectoryID
	lastFetch, lastCaughtUp moldau.Timestamp
}

// Status returns the state as of the Run loop's last iteration. It is safe for concurrent use.
func (q *Quorum) Status() Status {
	s := *q.status.Load()
	s.Voters = slices.Clone(s.Voters)
	if s.Leading { // the leader is always caught up
		now := moldau.Timestamp(q.o.Env.Clock.Now().UnixMilli())
		for i := range s.Voters {
			if s.Voters[i].Directory == q.o.Self.Directory {
				s.Voters[i].LastFetch, s.Voters[i].LastCaughtUp = now, now
			}
		}
	}
	s.CommandsWaiting = q.inbox.numProposals()
	return s
}

// publishStatus makes the current state visible to Status.
func (q *Quorum) publishStatus() {
	st := q.node.BasicStatus()
	s := &Status{
		Epoch: moldau.LeaderEpoch(st.GetTerm()), Leading: q.leading,
		Start: q.storage.snap.end(), End: q.o.Log.End(), HighWatermark: moldau.Offset(st.GetCommit()),
		CommandsMax: commandsMax,
	}
	for _, v := range q.state.voters {
		if raftID(v.Directory) == st.Lead {
			s.Leader = &v
		}
		s.Voters = append(s.Voters, VoterStatus{Voter: v, End: -1, LastFetch: moldau.NoTimestamp, LastCaughtUp: moldau.NoTimestamp})
	}
	slices.SortFunc(s.Voters, func(a, b VoterStatus) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), slices.Compare(a.Directory[:], b.Directory[:]))
	})
	if q.leading {
		q.describeVoters(s)
	}
	q.status.Store(s)
}

func (q *Quorum) describeVoters(s *Status) {
	q.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		i := slices.IndexFunc(s.Voters, func(v VoterStatus) bool { return raftID(v.Directory) == id })
		if i < 0 {
			return
		}
		v := &s.Voters[i]
		if id == q.id {
			v.End = s.End
			return
		}
		if peer := q.peers[id]; peer != nil {
			v.End = moldau.Offset(pr.Match)
			if v.End >= s.End {
				peer.lastCaughtUp = peer.lastFetch
			}
			v.LastFetch, v.LastCaughtUp = peer.lastFetch, peer.lastCaughtUp
		}
	})
}

// recordContact records that a message was received from a replica.
func (q *Quorum) recordContact(from moldau.DirectoryID) {
	id := raftID(from)
	peer := q.peers[id]
	if peer == nil {
		peer = &peerTimes{directory: from, lastCaughtUp: moldau.NoTimestamp}
		q.peers[id] = peer
	}
	peer.lastFetch = moldau.Timestamp(q.o.Env.Clock.Now().UnixMilli())
}
