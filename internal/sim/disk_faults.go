package sim

import (
	"io/fs"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/proto/ident"
)

// The faults in this file change a disk behind the back of its node. The clean shutdown marker and
// the operating system's boot ID may still say that nothing was lost.

// toleratesBadDisk reports whether the disk of m may silently lose records now. No other broker may
// be degraded, that is, still recovering from such a loss, and records must be committed on at
// least two replicas. A lossy plan, whose other faults may already lose committed records, is
// excluded. No outage lasts for the 30 s after which an election relies on one disk (docs/internals/replication.md).
func (sim *simulation) toleratesBadDisk(m *machine) bool {
	otherIsDegraded := slices.ContainsFunc(sim.brokers, func(b *machine) bool { return b != m && b.degraded })
	return m.isBroker && sim.plan.minISR >= 2 && !sim.plan.lossy && !otherIsDegraded
}

// rollBackDisk puts an older copy of the logs back on the disk of m. If there is no copy of this
// disk yet, it only takes one, for a later call. Like all faults, it reports whether it was
// injected.
func (sim *simulation) rollBackDisk(m *machine) bool {
	if m.copy == nil || m.copy.id != m.disk.id {
		m.copy = m.disk.clone()
		return false
	}
	return sim.spoilDisk(m, m.restoreCopy)
}

// loseFile removes one file of one of the logs of m.
func (sim *simulation) loseFile(m *machine) bool {
	return sim.spoilDisk(m, m.removeRandomFile)
}

// spoilDisk stops m, which must be running, and calls spoil. In half of the cases the other brokers
// stop at about the same time, so that m may be the first to return.
func (sim *simulation) spoilDisk(m *machine, spoil func()) bool {
	if !sim.toleratesBadDisk(m) || m.isStopping() {
		return false
	}
	m.degraded = true
	m.badDisk = true // the broker may not notice its loss
	n := m.node
	stopped := func() {
		m.lossUnreported = true // until the broker has registered again
		spoil()
		sim.restartLater(m)
	}
	if sim.chance(0.5) {
		n.broker.shutDown(stopped)
	} else {
		m.crash(func() {
			n.announceExit()
			stopped()
		})
	}
	if sim.chance(0.5) {
		sim.stopOtherBrokers(m)
	}
	return true
}

// stopOtherBrokers kills or shuts down all brokers but one, in a random order.
func (sim *simulation) stopOtherBrokers(except *machine) {
	for _, m := range sim.brokers {
		stop := pick(sim.scheduler, sim.kill, sim.shutDown)
		sim.operator.after(sim.between(0, 10*sim.plan.latencyMax), func() {
			if m != except && m.node != nil && m.node.onCrash == nil { // no crash is pending
				stop(m)
			}
		})
	}
}

// clone returns a copy of the disk, as a snapshot of a running volume does.
func (d *disk) clone() *disk {
	clone := *d
	clone.fs = syncedCopy(d.fs)
	clone.logs = make(map[moldau.TopicPartition]*storedLog, len(d.logs))
	for tp, stored := range d.logs {
		copied := *stored
		clone.logs[tp] = &copied
	}
	return &clone
}

// syncedCopy returns a copy of fsys in which all its changes are durable. That is what remains
// after a simulated crash that keeps all unsynced data.
func syncedCopy(fsys *memfs.FS) *memfs.FS { return fsys.Crash(memfs.All, 0 /* seed */) }

// restoreCopy replaces the logs with those of m.copy. The metadata log is on another volume, and
// stays. No process may be running.
func (m *machine) restoreCopy() {
	m.kernel.tracef("gets an older copy of its logs")
	old := m.copy
	must.True(old.fs.RemoveAll(metadataDir) == nil, "remove the old metadata log")
	copyDir(m.disk.fs, old.fs, metadataDir)
	old.fs = syncedCopy(old.fs)            // so that no power loss undoes these changes
	old.created = m.disk.created           // numbers the directories of new logs, which must stay unique
	old.lastShutdown = m.disk.lastShutdown // describes the metadata log
	// intactEpoch is the last broker epoch whose writes the disk claims to have, or -1 for none.
	// The claim may now be false.
	old.intactEpoch = pick(m.sim.scheduler, old.intactEpoch, m.disk.intactEpoch, -1)
	old.syncedEpoch = pick(m.sim.scheduler, old.syncedEpoch, m.disk.syncedEpoch)
	m.disk = old
	m.copy = nil
}

// copyDir copies the files of dir to another file system.
func copyDir(from, to *memfs.FS, dir string) {
	must.True(to.MkdirAll(dir) == nil, "create %s", dir)
	entries, err := from.ReadDir(dir)
	must.True(err == nil, "list %s: %v", dir, err)
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		if e.IsDir() {
			copyDir(from, to, path)
			continue
		}
		data, err := env.ReadFile(from, path, math.MaxInt32)
		must.True(err == nil, "read %s: %v", path, err)
		must.True(env.WriteFile(to, dir, e.Name(), data) == nil, "write %s", path)
	}
}

// removeRandomFile removes a file of a log, in half of the cases a segment. No process may be running.
func (m *machine) removeRandomFile() {
	byDir := func(a, b *storedLog) int { return strings.Compare(a.dir, b.dir) }
	logs := slices.SortedFunc(maps.Values(m.disk.logs), byDir)
	if len(logs) == 0 {
		return
	}
	stored := pick(m.sim.scheduler, logs...)
	entries, _ := m.disk.fs.ReadDir(stored.dir) // a log that was never opened has no directory
	if m.sim.chance(0.5) {
		entries = slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return filepath.Ext(e.Name()) != ".log" })
	}
	if len(entries) == 0 {
		return
	}
	path := filepath.Join(stored.dir, pick(m.sim.scheduler, entries...).Name())
	m.kernel.tracef("loses the file %s", path)
	stored.lostFile = true
	must.True(m.disk.fs.Remove(path) == nil, "remove %s", path)
	must.True(m.disk.fs.SyncDir(stored.dir) == nil, "sync %s", stored.dir)
}

// electWithoutUnreadableReplicas does what `moldau cluster health` advises if a partition waits only
// for replicas that cannot read their logs.
func (sim *simulation) electWithoutUnreadableReplicas() {
	const patience = 10 * time.Second // for all brokers to start and report their logs
	// finishing is the last phase of a run, after all faults were repaired.
	if !sim.finishing || sim.now < sim.finishingSince+patience {
		return
	}
	for tp, p := range partitionsOf(sim.committed) {
		if p.Leader != ident.NoBroker || !sim.hasUnreadableELRMember(tp, p) {
			continue
		}
		c := sim.activeController()
		if c == nil {
			return
		}
		request := &kmsg.ElectLeadersRequest{
			ElectionType: 1, // unclean
			Topics:       []kmsg.ElectLeadersRequestTopic{{Topic: tp.Topic, Partitions: []int32{tp.Partition}}},
		}
		sim.operator.tracef("requests an unclean election for %v", tp)
		c.after(0, func() { c.serveController(request, func(kmsg.Response) {}) })
	}
}

// hasUnreadableELRMember reports whether a running member of the ELR has failed to open its log, or one of the
// last known ELR has given up a damaged log, as it may while its metadata is behind.
func (sim *simulation) hasUnreadableELRMember(tp moldau.TopicPartition, p *metadata.Partition) bool {
	isOffline := func(id ident.BrokerID) bool {
		b := sim.machines[id].broker()
		return b != nil && b.replica(tp) != nil && b.replica(tp).IsOffline()
	}
	isGivenUp := func(id ident.BrokerID) bool { return !sim.committed.ReplicaOnline(p, id) }
	eligible := p.ReassignmentAndELR()
	return slices.ContainsFunc(eligible.ELR, isOffline) || slices.ContainsFunc(eligible.LastKnownELR, isGivenUp)
}
