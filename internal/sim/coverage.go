package sim

import (
	"fmt"
	"strings"
)

// counter names something that can happen in a run.
type counter int

const (
	eventsExecuted counter = iota
	batchesAcknowledged
	batchesConsumed
	offsetsCommitted
	transactionsCommitted
	transactionsAborted
	controllerElections
	leaderElections
	elrElections      // from the eligible leader replicas (KIP-966)
	recoveryElections // of the replica with the most complete log, when no safe candidate is left
	isrShrinks
	isrExpansions
	isrRejections
	suspectsRemoved // ISR members that the controller removed as unhealthy
	truncations
	logRestarts // followers that discarded their log and started it at another offset
	replicasReplaced
	compactions
	tornWrites
	journalReplays
	commitsByWriters // as opposed to the journal's goroutine
	snapshotsInstalled
	reassignmentsCompleted
	voterSetsChanged
	crashesInDiskWrite

	killFault
	powerLossFault
	blackoutFault
	emptyDiskFault
	damagedJournalFault
	damagedReplicaFault
	rollbackFault
	lostFileFault
	shutdownFault
	pauseFault
	partitionFault
	oneWayPartitionFault
	falseSuspicionFault
	slowMetadataFault
	stalledSyncFault // the syncs of partitions wait, but appends go on
	hungDiskFault    // all disk operations of partitions wait
	slowDiskFault    // each of them takes longer
	allDisksSlowFault
	blockedPortFault
	proxyRestartFault
	clockJumpFault
	reassignFault
	cancelReassignmentFault
	preferredElectionFault
	minISRFault
	voterChangeFault
	controllerTransferFault
	topicDeletionFault
	topicsRestored
	interruptedResolved

	segmentsUploaded // the first counter of tiered storage
	uploadsFailed
	uploadsCompressed
	commitsFenced // changes of a remote log that the controller rejected for their leader epoch
	localDeletions
	remoteStartsRaised
	objectsDeleted
	remoteReads
	followersRestartedFromRemote
	leadersRestartedFromRemote
	restartsInTransaction
	storeOutageFault
	deleteRecordsFault
	tieringToggleFault
	copyPauseFault
	copiesStarted    // clones or restores of a cluster that share its bucket
	takeoversRefused // the topic's owner was alive, or another cluster was taking it too
	ownersChanged
	ownersGivingUp    // clusters that stopped changing a topic's objects because another one uses them
	gracePeriodsEnded // deletions allowed again after the wait that follows a restart or takeover

	recordsAccepted // the first counter of the share group
	deadLettersCommitted
	deadLettersResumed // loads of a share state that still had dead letters to write
	staleAcknowledgements
	shareStatesLoaded
	shareWritesFailed
	shareWritesFenced
	deposedAcquisitions // on a leader that has been replaced and does not know it
	leaderIsolationFault

	numCounters
)

func (c counter) String() string {
	return [numCounters]string{
		eventsExecuted:         "events",
		batchesAcknowledged:    "batches acknowledged",
		batchesConsumed:        "batches consumed",
		offsetsCommitted:       "offsets committed",
		transactionsCommitted:  "transactions committed",
		transactionsAborted:    "transactions aborted",
		controllerElections:    "controller elections",
		leaderElections:        "leader elections",
		elrElections:           "elections from the ELR",
		recoveryElections:      "elections by log length",
		isrShrinks:             "ISR shrinks",
		isrExpansions:          "ISR expansions",
		isrRejections:          "ISR proposals rejected",
		truncations:            "follower truncations",
		logRestarts:            "follower logs restarted",
		replicasReplaced:       "damaged replicas replaced",
		compactions:            "compactions",
		tornWrites:             "torn writes recovered",
		commitsByWriters:       "commits by writers",
		journalReplays:         "logs completed from the journal",
		snapshotsInstalled:     "metadata snapshots installed",
		reassignmentsCompleted: "reassignments ended",
		voterSetsChanged:       "voter sets changed",
		crashesInDiskWrite:     "crashes during a disk write",

		killFault:               "kill",
		powerLossFault:          "power loss",
		blackoutFault:           "crash of all nodes",
		emptyDiskFault:          "emptied disk",
		rollbackFault:           "disk rolled back",
		lostFileFault:           "file lost",
		damagedJournalFault:     "damaged journal",
		damagedReplicaFault:     "damaged replica",
		shutdownFault:           "controlled shutdown",
		pauseFault:              "pause",
		partitionFault:          "network partition",
		oneWayPartitionFault:    "one-way partition",
		falseSuspicionFault:     "false report of an exit",
		slowMetadataFault:       "slow metadata",
		stalledSyncFault:        "stalled syncs",
		clockJumpFault:          "clock jump",
		reassignFault:           "reassignment",
		cancelReassignmentFault: "cancel reassignment",
		hungDiskFault:           "hung disk",
		slowDiskFault:           "slow disk",
		allDisksSlowFault:       "all disks slow",
		blockedPortFault:        "unreachable inter-broker port",
		proxyRestartFault:       "proxy restart",
		suspectsRemoved:         "ISR shrinks on suspicion",
		preferredElectionFault:  "preferred election",
		minISRFault:             "min ISR change",
		voterChangeFault:        "voter change",
		controllerTransferFault: "controller transfer",
		topicDeletionFault:      "topic deletion",
		topicsRestored:          "topics restored",
		interruptedResolved:     "interrupted transactions resolved",

		segmentsUploaded:             "segments uploaded",
		uploadsFailed:                "uploads failed",
		uploadsCompressed:            "uploads compressed",
		commitsFenced:                "commits of a former leader",
		localDeletions:               "local deletions",
		remoteStartsRaised:           "log start offsets committed",
		objectsDeleted:               "objects deleted",
		remoteReads:                  "remote reads",
		followersRestartedFromRemote: "followers restarted from the remote log",
		leadersRestartedFromRemote:   "leaders restarted from the remote log",
		restartsInTransaction:        "restarts inside a transaction",
		storeOutageFault:             "store outage",
		deleteRecordsFault:           "DeleteRecords",
		tieringToggleFault:           "tiering turned off or on",
		copyPauseFault:               "uploads paused",
		copiesStarted:                "copies of a cluster started",
		takeoversRefused:             "takeovers refused",
		ownersChanged:                "changes of the bucket's owner",
		ownersGivingUp:               "clusters that became read-only",
		gracePeriodsEnded:            "deletions after a grace period",

		recordsAccepted:       "records accepted",
		deadLettersCommitted:  "dead letters committed",
		deadLettersResumed:    "loads with pending dead letters",
		staleAcknowledgements: "stale acknowledgements",
		shareStatesLoaded:     "share states loaded",
		shareWritesFailed:     "share state writes failed",
		shareWritesFenced:     "share state writes fenced",
		deposedAcquisitions:   "records acquired on a deposed leader",
		leaderIsolationFault:  "isolation of a leader",
	}[c]
}

// Coverage counts the operations, transitions and faults of one or more runs, so that a run that
// passes because nothing happened is visible.
type Coverage [numCounters]int

func (sim *simulation) count(c counter) { sim.coverage[c]++ }

// Add adds the counts of other to c.
func (c *Coverage) Add(other *Coverage) {
	for i, n := range other {
		c[i] += n
	}
}

// String returns one line per count.
func (c *Coverage) String() string {
	var b strings.Builder
	for i, n := range c {
		switch counter(i) {
		case killFault:
			b.WriteString("faults:\n")
		case segmentsUploaded:
			b.WriteString("tiered storage:\n")
		case recordsAccepted:
			b.WriteString("share group:\n")
		}
		fmt.Fprintf(&b, "%12d  %v\n", n, counter(i))
	}
	return b.String()
}
