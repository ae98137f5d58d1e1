package sim

import (
	"fmt"
	"strconv"
	"syscall"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/health"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/node/control/quorum"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// machine is a host with one disk, on which at most one node runs at a time.
type machine struct {
	sim      *simulation
	id       ident.BrokerID
	isBroker bool
	kernel   *process // receives connections; it never dies
	powered  bool
	disk     *disk
	node     *node // nil while no process runs
	previous *node // the last node that has exited, or nil

	// degraded is set from a fault that may remove committed records until the broker is back in
	// the ISR of all its partitions. Unless the run allows the loss of committed records, fewer
	// than min.insync.replicas brokers are degraded at a time.
	degraded bool
	// lossUnreported is set from such a fault until the broker has registered again. The controller
	// cannot know of the loss before that.
	lossUnreported bool
	// badDisk is set while the broker is degraded by a fault that its own node may not notice.
	badDisk bool
	copy    *disk // an older state of the disk, or nil

	sickness // faults that leave the process running, such as a hung disk or a proxy outage

	clockError     time.Duration // how wrong the clock of the next process is
	storeDownUntil time.Duration // the object store is unreachable from this machine
}

// disk is what survives the exit of a process. The files that the log manager keeps next to the
// logs are fields here, and change atomically.
type disk struct {
	fs           *memfs.FS
	id           ident.DirectoryID
	replaced     bool // it is not the machine's first disk
	logs         map[moldau.TopicPartition]*storedLog
	created      int                    // number of logs ever created
	clean        bool                   // the last process has closed all logs
	lastShutdown commitlog.ShutdownKind // of the metadata log
	// intactEpoch is the broker epoch of the last process if all its writes are known to have
	// survived, and otherwise -1.
	intactEpoch ident.BrokerEpoch
	// syncedEpoch is the same for the acknowledged records of synced topics.
	syncedEpoch     ident.BrokerEpoch
	isJournalMarked bool // see journal.Read
	hasBadJournal   bool // a fault has damaged it since the last replay
}

func newMachine(sim *simulation, id ident.BrokerID, isBroker bool) *machine {
	m := &machine{sim: sim, id: id, isBroker: isBroker, kernel: sim.newProcess(fmt.Sprintf("machine-%d", id), int(id))}
	m.installDisk()
	return m
}

// installDisk gives the machine an empty disk.
func (m *machine) installDisk() {
	m.disk = &disk{
		fs:          memfs.New(),
		id:          m.sim.newUUID(),
		replaced:    m.disk != nil,
		logs:        make(map[moldau.TopicPartition]*storedLog),
		intactEpoch: -1,
		syncedEpoch: -1,
	}
}

// voter returns the machine's identity in the metadata quorum. Its address is its node ID.
func (m *machine) voter() quorum.Voter {
	return quorum.Voter{ID: m.id, Directory: m.disk.id, Endpoints: ident.Endpoints(strconv.Itoa(int(m.id)))}
}

// broker returns the broker that runs on the machine, or nil.
func (m *machine) broker() *broker {
	if m.node == nil {
		return nil
	}
	return m.node.broker
}

// isStopping reports whether the broker of a running node has begun a controlled shutdown.
func (m *machine) isStopping() bool { return m.isBroker && m.broker().onStopped != nil }

// isUp reports whether m has a node that is not about to crash. The node may be paused.
func (m *machine) isUp() bool { return m.node != nil && m.node.onCrash == nil }

// start starts a node unless one is running.
func (m *machine) start() {
	if m.node == nil {
		if !m.powered && m.previous != nil {
			m.previous.announceExit() // the peers' connections are reset as soon as the host is back
		}
		// A proxy in front of the node hides an exit from the peers until now.
		if m.proxied && m.previous != nil {
			m.previous.announceRefusal(health.Refusal{}) // another process answers at its address
		}
		m.node = newNode(m)
		m.powered = true
	}
}

// crash ends the process and then calls after. In half of the cases, the process runs on for up to
// 100 ms and dies at one of its next six disk writes. It cannot write or send anything after that
// point.
func (m *machine) crash(after func()) {
	n, s := m.node, m.sim.scheduler
	n.onCrash = after
	delay := time.Duration(0)
	if s.chance(0.5) {
		delay = 100 * time.Millisecond
		writesLeft := s.rand.IntN(6)
		m.disk.fs.SetHook(func(op memfs.Op) error {
			if !op.Changes() {
				return nil
			}
			writesLeft--
			if writesLeft >= 0 {
				return nil
			}
			if !n.dead {
				n.dead = true
				n.tracef("crashes before %v", op)
				m.sim.count(crashesInDiskWrite)
			}
			return syscall.EIO
		})
	}
	m.kernel.after(delay, n.finishCrash)
}

// finishCrash completes machine.crash between two events.
func (n *node) finishCrash() {
	if n.machine.node != n {
		return
	}
	n.exit()
	n.onCrash()
}

// exit removes the node from its machine.
func (n *node) exit() {
	n.tracef("exits")
	m := n.machine
	n.dead = true
	m.node = nil
	m.previous = n
	m.disk.fs.SetHook(nil)
}

// announceExit does what the kernel does when a process ends: it resets the connections, from which
// the peers conclude that the process is gone.
func (n *node) announceExit() {
	for _, c := range n.connections {
		if c.reset != nil {
			c.reset()
		}
	}
	n.connections = nil
	// The peers find their new connections refused. That proves the exit unless a proxy is in
	// between.
	n.announceRefusal(health.Refusal{Proxied: n.machine.proxied})
}

// losePower discards some or all of the unsynced writes. No process may be running.
func (m *machine) losePower() {
	// memfs.Keeps lists the ways in which unsynced writes may survive, such as all, none or torn.
	keep := pick(m.sim.scheduler, memfs.None, pick(m.sim.scheduler, memfs.Keeps...))
	m.kernel.tracef("loses power and keeps %v of the unsynced writes", keep)
	d := m.disk
	m.powered = false
	d.fs = d.fs.Crash(keep, m.sim.rand.Uint64())
	d.lastShutdown = commitlog.ShutdownRebooted
	for _, stored := range d.logs {
		stored.shutdown = commitlog.ShutdownRebooted
	}
	if !d.clean {
		d.intactEpoch = -1
	}
}
