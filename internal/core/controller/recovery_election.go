package controller

import (
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// recoveryElection chooses the leader of a partition whose ISR is empty (docs/internals/replication.md).
//
// The members of the ELR and of the last known ELR were the last to be in sync, so each of them
// has acknowledged every committed record. But any one of them may have lost records since, without
// a trace: its disk may be an old copy, or lack a file. So the election compares the logs, which the
// brokers report in their heartbeats, and waits until one bad disk cannot decide it. If the
// replicas for that stay away, it relies on one member of the ELR after secondOpinionWait.
type recoveryElection struct {
	change     *partitionChange
	lastInSync []ident.BrokerID // the ELR, followed by the last known ELR
}

// secondOpinionWait is how long an intact member of the ELR waits for replicas that are down.
const secondOpinionWait = 30 * time.Second

// electFromReports elects a leader from outside the ISR, unless it has to wait for more reports.
func (c *partitionChange) electFromReports() {
	e := recoveryElection{change: c}
	// Intersecting with the replicas puts each list in assignment order, which breaks ties.
	e.lastInSync = union(intersect(c.replicas, c.ELR), intersect(c.replicas, c.LastKnownELR))
	leader := e.bestReplica()
	if leader == ident.NoBroker && c.forceUnclean {
		leader = e.anyReplica()
	}
	if leader == ident.NoBroker {
		return
	}
	// An operator's request or unclean.leader.election.enable consents to a loss of records.
	// c.unclean records that consent, and the other replicas then delete the records that the new
	// leader lacks. Without it, they set them aside for an operator.
	mayBeUnclean := c.forceUnclean || c.batch.allowsUnclean(c.topic, leader)
	switch {
	case e.hasSecondOpinion(): // the best log is complete
	case e.expectsReport(c.replicas) && !c.forceUnclean: // forceUnclean is an operator's request
		return
	case e.expectsReport(e.lastInSync) && e.hasReported(leader):
		return // even by request, the first report must not beat a running replica that was in sync
	case e.isDamaged(leader) && e.hasAbsentReplica() && !c.forceUnclean:
		// A damaged log accepts no records, and as the leader it would keep an intact one from taking
		// over. A replica that had left the ISR can still have all records.
		return
	case slices.ContainsFunc(c.ELR, e.hasWaitedLongEnough):
		// The best log is complete unless a disk is bad while a node is absent, which is a second
		// fault. That node then sets aside the records that the leader lacks.
	case e.awaitsReplica() && !mayBeUnclean:
		return
	case e.awaitsReplica():
		// The cluster goes on without the records that only the awaited replicas have.
		c.ELR = nil
		c.LastKnownELR = nil
		c.recovering = true
		c.unclean = true
	case !e.hasIntactELRMember():
		// Every replica may have lost records. The best log has all that are left.
		c.LastKnownELR = e.lastInSync
		c.ELR = nil
		c.recovering = true
		c.unclean = mayBeUnclean
	}
	c.leader = leader
	c.isr = []ident.BrokerID{leader}
}

// hasSecondOpinion reports whether the reports include a complete log, whichever disk is bad. That
// takes two replicas that were last in sync. One must be in the ELR, because a power loss removes
// the same unsynced records from any number of disks.
func (e recoveryElection) hasSecondOpinion() bool {
	return e.hasIntactELRMember() && len(filter(e.lastInSync, e.hasReported)) >= 2
}

// hasIntactELRMember reports whether a replica that knows of no loss has reported its log.
func (e recoveryElection) hasIntactELRMember() bool {
	return slices.ContainsFunc(e.change.ELR, func(id ident.BrokerID) bool {
		r, ok := e.readableReport(id)
		return ok && !r.Damaged
	})
}

// hasWaitedLongEnough reports whether a replica has reported an intact log for secondOpinionWait.
func (e recoveryElection) hasWaitedLongEnough(id ident.BrokerID) bool {
	r, ok := e.readableReport(id)
	if !ok || r.Damaged || r.Unverified {
		return false
	}
	c := e.change
	s := c.batch.sessions
	since := s.brokers[id].logReports[partitionKey{c.topic.ID, c.index}].since
	return s.clock-since >= secondOpinionWait
}

// expectsReport reports whether one of the replicas is running, and its report is still on its way.
// It needs the sessions. A batch without them has no reports and forces no election, so it never
// gets here.
func (e recoveryElection) expectsReport(replicas []ident.BrokerID) bool {
	c := e.change
	return slices.ContainsFunc(replicas, func(id ident.BrokerID) bool {
		return !e.hasReported(id) && c.isOnline(id) && c.batch.sessions.isAlive(c.batch.brokers[id])
	})
}

// awaitsReplica reports whether a replica that may have the only complete log is down, or cannot
// read that log.
func (e recoveryElection) awaitsReplica() bool {
	c := e.change
	awaited := e.lastInSync
	if len(awaited) == 0 { // the last complete replica was emptied, so any other may be the best
		awaited = filter(c.replicas, c.isOnline)
	}
	unknown := without(awaited, filter(awaited, e.isReadable))
	if len(unknown) == len(awaited) { // none has a readable log
		return len(unknown) > 0
	}
	// A power loss can leave a log unreadable. That log is not worth waiting for: if the replica is
	// outside the ELR, it has nothing that the others lack but records that were never synced.
	isDispensable := func(id ident.BrokerID) bool { return e.hasReported(id) && !slices.Contains(c.ELR, id) }
	return len(filter(unknown, isDispensable)) < len(unknown)
}

// bestReplica returns the replica with the best log that has been reported, or NoBroker.
//
// A replica that was not in sync may have records that were never committed in place of some that
// were. It is therefore chosen only if its log extends the best one of those that were in sync.
// Among equal logs, one that was in sync wins too. It had every acknowledged record, so if its
// broker finds the log intact, the transaction coordinators need not fence any producer for lost
// writes.
func (e recoveryElection) bestReplica() ident.BrokerID {
	inSync, inSyncLog := e.bestOf(e.lastInSync)
	others := without(e.change.replicas, e.lastInSync)
	if inSync != ident.NoBroker {
		others = filter(others, func(id ident.BrokerID) bool {
			r, ok := e.readableReport(id)
			return ok && r.extends(inSyncLog)
		})
	}
	if other, _ := e.bestOf(others); other != ident.NoBroker {
		return other
	}
	return inSync
}

// bestOf returns the first of ids with the best readable log, or NoBroker. A log is unreadable if
// it could not be opened. A damaged one is open but known to be faulty, and can still be the best.
func (e recoveryElection) bestOf(ids []ident.BrokerID) (ident.BrokerID, LogReport) {
	best := ident.NoBroker
	var bestLog LogReport
	for _, id := range ids {
		r, ok := e.readableReport(id)
		if ok && (best == ident.NoBroker || r.isBetterThan(bestLog)) {
			best, bestLog = id, r
		}
	}
	return best, bestLog
}

// anyReplica returns the most promising replica that has not reported, or NoBroker.
func (e recoveryElection) anyReplica() ident.BrokerID {
	available := filter(union(e.lastInSync, e.change.replicas), e.change.isAvailable)
	available = without(available, filter(available, e.hasReported)) // those logs are unreadable
	if len(available) == 0 {
		return ident.NoBroker
	}
	return available[0]
}

// report returns what an available replica has reported since the partition lost its leader.
func (e recoveryElection) report(id ident.BrokerID) (LogReport, bool) {
	c := e.change
	if c.batch.sessions == nil || c.old.Leader != ident.NoBroker || !c.isAvailable(id) {
		return LogReport{}, false
	}
	r, ok := c.batch.sessions.brokers[id].logReports[partitionKey{c.topic.ID, c.index}]
	// No leader has had an epoch above the partition's, so a log that ends in one is corrupt. The
	// CRC of a batch does not cover its epoch.
	if r.Last.Epoch > c.old.LeaderEpoch {
		r.Damaged = true
	}
	return r.LogReport, ok && r.leaderEpoch == c.old.LeaderEpoch
}

func (e recoveryElection) hasReported(id ident.BrokerID) bool {
	_, ok := e.report(id)
	return ok
}

// hasAbsentReplica reports whether a replica that may still return has not reported.
func (e recoveryElection) hasAbsentReplica() bool {
	c := e.change
	return slices.ContainsFunc(c.replicas, func(id ident.BrokerID) bool { return c.isOnline(id) && !e.hasReported(id) })
}

func (e recoveryElection) isDamaged(id ident.BrokerID) bool {
	r, ok := e.report(id)
	return ok && r.Damaged
}

func (e recoveryElection) isReadable(id ident.BrokerID) bool {
	_, ok := e.readableReport(id)
	return ok
}

func (e recoveryElection) readableReport(id ident.BrokerID) (LogReport, bool) {
	r, ok := e.report(id)
	return r, ok && r.isReadable()
}

// recoverPartitions tries to elect leaders for the partitions whose logs a broker has reported.
// After an outage every broker reports again and again, so this must not visit the other partitions.
func (b *changeBatch) recoverPartitions(reported []partitionKey) {
	for _, key := range reported {
		if c, code := b.changeByID(key.topic, key.index); code == errcode.None {
			c.commit() // holds the election, and adds a record if the partition changes
		}
	}
}

// Elections counts the elections of a leader from outside the ISR.
type Elections struct {
	FromELR int64 // the leader has the log of an ELR member, so no committed record was lost
	Unclean int64 // committed records may have been lost
}

// CountElections counts the elections among the records that a command has returned for im. It also
// returns the partition of the first unclean one.
func CountElections(im *metadata.Image, recs []staterecord.Record) (n Elections, firstUnclean moldau.TopicPartition) {
	for _, r := range recs {
		c, ok := r.(*staterecord.PartitionChange)
		if !ok || c.Leader < 0 { // the record elects nobody
			continue
		}
		t := im.TopicByID(c.TopicID)
		p := t.Partitions[c.Partition]
		if len(p.ISR) > 0 { // the leader is from the ISR
			continue
		}
		// A leader that may lack committed records is marked as recovering (KIP-704). The record
		// does not repeat a mark that the partition has already.
		startsRecovery := c.Recovering == recoveryState(true)
		repeatsRecovery := p.Recovering && !slices.Contains(p.ReassignmentAndELR().ELR, c.Leader)
		isRecovery := startsRecovery || repeatsRecovery
		if !isRecovery {
			n.FromELR++
			continue
		}
		n.Unclean++
		if n.Unclean == 1 {
			firstUnclean = moldau.TopicPartition{Topic: t.Name, Partition: c.Partition}
		}
	}
	return n, firstUnclean
}
