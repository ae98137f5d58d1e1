package sim

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/sharestate"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/node/replication/replicas"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/objectstore/memstore"
)

// broker is the broker role of a simulated node. It runs the production code of partitions and
// coordinators, driven by events instead of goroutines.
type broker struct {
	*node
	id        ident.BrokerID
	lifecycle *controller.Lifecycle // decides when to register and to send heartbeats
	pollDue   *event                // wakes the broker for its next registration or heartbeat
	onStopped func()                // set during a controlled shutdown

	image    *metadata.Image // the metadata that the replicas reflect; nil before the registration
	replicas []*localReplica
	monitor  monitor // tracks the health of the disk and of the links to other brokers

	coordinators  coordinator.Table
	groups        *coordinator.Coordinator[*group.Groups, group.Record]
	transactions  *coordinator.Coordinator[*txn.Transactions, txn.Record]
	shareStates   *coordinator.Coordinator[*sharestate.States, staterecord.ShareRecord]
	shareSequence int64       // of its latest request to the share coordinator
	markers       markerPause // holds back markers, so that a snapshot of all offsets splits no transaction

	directory     *partition.Directory
	flusher       *partition.Flusher       // never run: serveSyncs schedules its work as events
	journalWriter *partition.JournalWriter // nor is this run
	syncs         syncs
	stats         partition.TopicStats
	store         *memstore.Store // nil without tiered storage

	isrCheckPending bool
}

func newBroker(n *node) *broker {
	disk := n.machine.disk
	timeouts := n.sim.plan.timeouts
	b := &broker{
		node:      n,
		id:        n.machine.id,
		directory: partition.NewDirectory("/"),
	}
	b.directory.IsOnly = true
	timed := n.env
	timed.Clock = syncClock{Clock: n.env.Clock, syncs: &b.syncs}
	b.flusher = partition.NewFlusher(timed, n.logger, nil /* volume */)
	static := make(map[string]string)
	if n.sim.plan.tiering.enabled {
		static[config.RemoteStorageURLKey] = "file:///bucket"
		b.startTiering()
	}
	b.openJournal()
	b.lifecycle = controller.NewLifecycle(controller.Registration{
		ClusterID:     clusterID,
		Broker:        b.id,
		Incarnation:   n.incarnation,
		PreviousEpoch: disk.intactEpoch,
		Synced:        b.syncedLogs(),
		LogDirs:       []ident.DirectoryID{disk.id},
		Endpoints:     []staterecord.Endpoint{{Name: "PLAINTEXT", Host: n.name, Port: 9092}},
		Static:        static,
	}, timeouts.heartbeat)
	// A partition calls this when it needs the checkpoint files written, as before a truncation.
	b.directory.Checkpoint = func(p *partition.Partition) { b.replica(p.Name).scheduleCheckpoint() }
	b.startCoordinators()
	b.startMonitor()
	n.every(timeouts.lag/2, b.scheduleISRCheck)
	n.every(time.Second, b.maintainLogs)
	if n.sim.plan.has(topicDeletionFault) {
		n.every(200*time.Millisecond, b.resolveInterrupted)
	}
	return b
}

// isServing reports whether b, which may be nil, accepts requests.
func (b *broker) isServing() bool { return b != nil && b.image != nil }

// replica returns the local replica of tp, or nil.
func (b *broker) replica(tp moldau.TopicPartition) *localReplica {
	for _, r := range b.replicas {
		if r.Name == tp {
			return r
		}
	}
	return nil
}

// leaderOf returns the leader of tp according to the broker's metadata, or NoBroker.
func (b *broker) leaderOf(tp moldau.TopicPartition) ident.BrokerID {
	if p := b.image.Partition(tp); p != nil {
		return p.Leader
	}
	return ident.NoBroker
}

// runPendingWork does the work that the last event has made possible.
func (b *broker) runPendingWork() {
	if b.dead {
		return
	}
	epoch := b.lifecycle.Epoch()
	// A broker epoch is the offset of the registration, so the broker starts its replicas once its
	// metadata includes that record.
	if b.image == nil && epoch >= 0 && b.metadata.Image().Offset() >= moldau.Offset(epoch) {
		b.metadata.Subscribe(b.reconcile)
	}
	b.stepCoordinators()
	for _, r := range b.replicas {
		r.runPendingWork()
	}
	b.serveSyncs()
	b.pollLifecycle()
}

// pollLifecycle sends the registration or heartbeat that is due.
func (b *broker) pollLifecycle() {
	// SeeksClock asks for extra heartbeats until another node's clock has confirmed the time.
	request := b.lifecycle.Poll(b.Now(), controller.BrokerStatus{
		Image:           b.metadata.Image(),
		Ready:           b.isServing(),
		ReportLog:       b.reportLog,
		Health:          b.monitor.Status().Report,
		ControllerEpoch: b.metadata.ControllerEpoch(),
		SeeksClock:      !b.clock.IsConfirmed(),
	})
	switch b.lifecycle.State() {
	case controller.Failed:
		b.scheduler.failf("%s cannot register: %v", b.name, b.lifecycle.Err())
	case controller.Stopped:
		b.stop()
	}
	if request == nil {
		return
	}
	b.pollDue.cancel()
	// The request carries this node's time, and the response the median of all nodes' clocks.
	receive := b.clock.Send(request)
	b.askController(request, func(response kmsg.Response) {
		receive(response)
		b.lifecycle.HandleResponse(b.Now(), response)
		b.handleVerdict(response) // the controller's view of which brokers are unhealthy
		if epoch := b.lifecycle.Epoch(); epoch >= 0 {
			b.machine.disk.intactEpoch = epoch // the next process registers with it as PreviousEpoch
			b.machine.disk.syncedEpoch = epoch
		}
		b.pollDue = b.after(b.lifecycle.Deadline().Sub(b.Now()), func() {}) // runPendingWork polls again
	})
}

// reportLog describes the local log of a leaderless partition, so that the controller can choose a
// leader. It returns false if there is no such log or it is still loading.
func (b *broker) reportLog(t *metadata.Topic, index int32) (controller.LogReport, bool) {
	r := b.replica(moldau.TopicPartition{Topic: t.Name, Partition: index})
	if r == nil || r.Loading() {
		return controller.LogReport{}, false
	}
	if r.log == nil {
		return controller.ReportUnreadableLog(), true
	}
	report := controller.ReportLog(r.log, r.HighWatermark(), r.Fault() != nil)
	report.AwaitsSync = r.AwaitsSync()
	return report, true
}

// shutdownTimeout limits a controlled shutdown.
const shutdownTimeout = 2 * time.Second

// shutDown performs a controlled shutdown and then calls stopped.
func (b *broker) shutDown(stopped func()) {
	b.onStopped = stopped
	b.after(0, b.lifecycle.BeginShutdown)
	b.after(shutdownTimeout, b.stop)
}

// stop closes the logs and exits.
func (b *broker) stop() {
	if b.onCrash != nil { // an injected crash is about to end the process
		return
	}
	clean := b.image != nil
	for _, r := range b.replicas {
		clean = r.close() && clean
	}
	if err := b.metadataLog.Close(); err != nil {
		b.scheduler.failf("%s cannot close its metadata log: %v", b.name, err)
	}
	if clean {
		b.failOnJournal(b.discardJournal())
	}
	b.machine.disk.clean = clean
	b.exit()
	b.announceExit()
	b.onStopped()
}

// reconcile applies a metadata change to the replicas, in the same order as replicas.Manager.
func (b *broker) reconcile(delta *metadata.Delta) {
	b.image = delta.New
	for _, step := range delta.Steps(b.id) {
		switch s := step.(type) {
		case metadata.BecomeLeader:
			b.ensureReplica(s.TopicID, moldau.TopicPartition{Topic: s.Topic, Partition: s.Partition}).applyLeadership()
		case metadata.BecomeFollower:
			b.ensureReplica(s.TopicID, moldau.TopicPartition{Topic: s.Topic, Partition: s.Partition}).applyLeadership()
		case metadata.SetRemoteLog:
			b.replica(moldau.TopicPartition{Topic: s.Topic, Partition: s.Partition}).SetRemoteLog(s.Log)
		case metadata.Delete:
			b.replica(moldau.TopicPartition{Topic: s.Topic, Partition: s.Partition}).delete()
		case metadata.TopicDeleted:
			b.dropDeletedState()
		case metadata.Reconfigure:
			for _, r := range b.replicas {
				if r.Name.Topic == s.Resource.Name {
					r.Reconfigure(b.settings(r.Name.Topic))
				}
			}
		}
	}
}

// isrCheckDelay is the time between two checks of a partition whose ISR is unsettled, which means
// that its leader may soon have a change to propose.
const isrCheckDelay = 50 * time.Millisecond

// scheduleISRCheck asks the leaders for ISR proposals soon. One request is in flight at a time.
func (b *broker) scheduleISRCheck() {
	if !b.isrCheckPending && b.isServing() {
		b.isrCheckPending = true
		b.after(b.scheduler.between(0, isrCheckDelay), b.proposeISRChanges)
	}
}

func (b *broker) proposeISRChanges() {
	var changes []replicas.ISRChange
	for _, r := range b.replicas {
		if proposal, ok := r.ProposeISR(b.image); ok {
			b.tracef("proposes for %v: %+v", r.Name, proposal)
			// The ledger is the invariant checker's record of the partition. The checker later
			// compares the committed ISR changes with these proposals.
			r.ledger.proposedIn[proposal.PartitionEpoch] = true
			for _, m := range proposal.InSync {
				r.ledger.proposedMembers[m] = true
			}
			changes = append(changes, replicas.ISRChange{Partition: r.Partition, Proposal: proposal})
			newest := proposal.InSync[len(proposal.InSync)-1]  // a new member comes last
			b.sim.maybeTriggerFault(b.sim.machines[newest.ID]) // a good moment for it to fail
		}
	}
	finish := func() {
		b.isrCheckPending = false
		if slices.ContainsFunc(b.replicas, (*localReplica).ISRUnsettled) {
			b.scheduleISRCheck()
		}
	}
	if changes == nil {
		finish()
		return
	}
	b.askController(replicas.AlterPartitionRequest(b.id, b.lifecycle.Epoch(), changes), func(raw kmsg.Response) {
		response, _ := raw.(*kmsg.AlterPartitionResponse)
		for i, code := range replicas.AnswerISRChanges(changes, response) {
			isAccepted := code == errcode.None || code == errcode.NewLeaderElected
			if !isAccepted && code != errcode.RequestTimedOut {
				b.tracef("proposal for %v rejected: %v", changes[i].Partition.Name, code)
				b.sim.count(isrRejections)
			}
		}
		finish()
	})
}

// allocateProducerID returns the first ID of a new block.
func (b *broker) allocateProducerID(respond func(ident.ProducerID, errcode.Code)) {
	b.askController(&kmsg.AllocateProducerIDsRequest{
		BrokerID:    int32(b.id),
		BrokerEpoch: int64(b.lifecycle.Epoch()),
	}, func(raw kmsg.Response) {
		response, ok := raw.(*kmsg.AllocateProducerIDsResponse)
		if !ok || response.ErrorCode != 0 {
			respond(ident.NoProducer, errcode.CoordinatorLoadInProgress)
			return
		}
		id := ident.ProducerID(response.ProducerIDStart)
		if b.sim.producerIDs[id] {
			b.scheduler.failf("INV-M5: producer ID %d was allocated twice", id)
		}
		b.sim.producerIDs[id] = true
		respond(id, errcode.None)
	})
}
