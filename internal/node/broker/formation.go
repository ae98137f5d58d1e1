package broker

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/control/cluster"
	"github.com/moldau/moldau/internal/node/control/formation"
	"github.com/moldau/moldau/internal/node/control/quorum"
	"github.com/moldau/moldau/internal/store/logdir"
)

// waitingInterval is the time between two checks of what a starting node is waiting for.
const waitingInterval = time.Second

func (b *Broker) metadataDir() string {
	return filepath.Join(b.config.MetadataLogDir, cluster.MetadataDir)
}

// locateMetadataLog makes the node use its metadata log where it is. By default that log is in the
// first log directory, so reordering log.dirs or setting metadata.log.dir would otherwise lose it.
func (b *Broker) locateMetadataLog(context.Context) error {
	configured := b.config.MetadataLogDir
	for _, dir := range slices.Concat([]string{configured}, b.config.LogDirs) {
		found, err := quorum.HasState(b.env.FS, filepath.Join(dir, cluster.MetadataDir))
		// Another directory that cannot be read is skipped, because a broker can start with a
		// failed log directory.
		if err != nil && dir == configured {
			return err
		}
		if found {
			b.config.MetadataLogDir = dir
			break
		}
	}
	if b.config.MetadataLogDir != configured && b.staticConfig["metadata.log.dir"] != "" {
		b.logger.Warn("metadata.log.dir has no metadata log, so the node uses the one in a log directory; "+
			"to change that, stop the node and move the directory", "directory", b.metadataDir(), "move_to", configured)
	}
	return nil
}

// form finds or founds the node's cluster, and then formats or loads the log directories. The node ID
// and the cluster ID are final when it returns.
func (b *Broker) form(ctx context.Context) (err error) {
	b.formation, err = formation.New(formation.Options{
		Env:                 b.env,
		Logger:              b.logger,
		Config:              b.config,
		Static:              b.staticConfig,
		Dir:                 b.metadataDir(),
		Stored:              b.logs.StoredIdentity(),
		Incarnation:         b.incarnation,
		Listeners:           b.advertised(b.config.AdvertisedListeners),
		ControllerListeners: b.advertised(b.config.AdvertisedControllers),
		BrokerSecurity:      b.brokerDialer.Security,
		ControllerSecurity:  b.controllerDialer.Security,
		FormerVoters:        b.formerVoters,
		Resolver:            b.controllerDialer.Resolver,
	})
	if err != nil {
		return err
	}
	b.setWaitReason(b.formation.WaitReason)
	b.server.Serve()
	// b.place is the cluster ID, this node's IDs and the initial voters.
	if b.place, err = b.formation.Resolve(ctx); err != nil {
		return err
	}
	// Without node.id in the config, the ID may come from the disk or from the cluster.
	if id := b.place.Self.ID; id != b.config.NodeID {
		b.config.NodeID = id
		b.staticConfig = maps.Clone(b.staticConfig)
		b.staticConfig["node.id"] = strconv.Itoa(int(id))
		b.staticConfig["broker.id"] = strconv.Itoa(int(id))
		b.dynamic.Properties = b.staticConfig
	}
	return b.logs.Load(logdir.Identity{
		ClusterID:   b.place.ClusterID,
		NodeID:      b.config.NodeID,
		DirectoryID: b.place.Self.Directory,
	})
}

// startQuorum opens the metadata log and starts this node's replica. It does not wait for a leader.
func (b *Broker) startQuorum(context.Context) error {
	dir := b.metadataDir()
	self := b.place.Self
	voters := b.place.Voters
	dirID, logEnv, lastShutdown := b.logs.MetadataLogDir()
	if self.Directory.IsZero() {
		self.Directory = dirID
	}
	log, err := quorum.OpenLog(logEnv, dir, lastShutdown) // repairs a torn write if it was unclean
	if err != nil {
		return fmt.Errorf("metadata log %s: %w", dir, err)
	}
	b.onStopChecked(func() error {
		err := log.Close()
		b.setAsideDivergedLog() // moves the log away if the cluster's metadata contradicts it
		if err != nil {
			return fmt.Errorf("close the metadata log: %w", err)
		}
		return nil
	})
	b.logs.LogRecoveryResult("the metadata log", dir, log.Recovery())
	b.cluster.SetFoundingLevel(b.place.Level)
	c := b.config.Quorum
	// Seeds are addresses at which to ask for the leader. CheckEmptyLog keeps a node that has lost
	// its metadata log from starting the cluster afresh. Applied lists the changes on which the log
	// directories depend, which must therefore be committed. A SnapshotInterval of 0 means never.
	stop, err := b.cluster.Start(quorum.Options{
		Env:                logEnv,
		Dir:                dir,
		Self:               self,
		Voters:             voters,
		Log:                log,
		Logger:             b.logger,
		Seeds:              b.place.Seeds,
		Dialer:             b.controllerDialer,
		CheckEmptyLog:      b.logs.CheckUnused,
		ElectionTimeout:    c.ElectionTimeout,
		SnapshotBytes:      c.SnapshotBytes,
		SnapshotChunkBytes: int(c.SnapshotChunkBytes),
		SnapshotInterval:   cmp.Or(c.SnapshotInterval, math.MaxInt64),
		Applied:            b.logs.HistoryMarks(),
		IsDiskHung:         func() bool { return b.health.Status().Report.Disk.IsHung() },
		IsDiskWorking:      func() bool { return b.health.DiskStatus(b.config.MetadataLogDir).IsWorking },
	}, b.failQuorum)
	if err != nil {
		return err
	}
	b.onStop(stop)
	if b.cluster.Quorum().IsVoter && !b.config.IsController() {
		return fmt.Errorf("node %d is a voter of the metadata quorum, but process.roles does not include controller; "+
			"start it with that role and run 'moldau cluster remove-voter' first", self.ID)
	}
	// The config of a node that has joined its cluster, or has founded it alone, does not list the voters.
	if q := b.cluster.Quorum(); q.IsVoter && len(q.Voters) > 1 {
		if err := checkVoterPrincipal(&b.config, b.sasl.config, b.certs); err != nil {
			return err
		}
	}
	b.formation.Attach(b.cluster) // from now on, it can admit new nodes
	b.openStatus()                // serves all status pages
	close(b.router.nodesOpen)     // the requests of other nodes are served from now on
	b.leaveOnStop()               // before the quorum stops
	// This task expires the records that were set aside for the operator instead of being deleted.
	b.runTask("records set aside", b.logs.WatchSetAsideLogs)
	b.runTask("controller", b.controller.Run)
	// This one makes the node a voter whenever it should be one.
	b.runTask("voter promotion", b.formation.RunPromotion)
	// After a recovery from a lost majority, this one tells the former voters about it.
	b.runTask("recovery announcements", b.formation.AnnounceRecovery)
	return nil
}

// leaveOnStop makes the shutdown close the listeners and connections at this point. If the node is the
// active controller, it first hands that role to another voter.
func (b *Broker) leaveOnStop() {
	b.onStop(func() {
		b.resignAsController()
		b.shares.Stop() // first, so that the closed connections do not count as failed deliveries
		b.server.Close()
	})
}

// awaitQuorum waits until the node knows the active controller. Meanwhile it checks that the
// configured controllers are in this node's cluster.
func (b *Broker) awaitQuorum(ctx context.Context) error {
	b.setWaitReason(func() string {
		if err := b.cluster.Quorum().NoLeader; err != nil {
			return "waiting for the active controller: " + err.Error()
		}
		return "waiting to register with the active controller"
	})
	timer := b.env.Clock.NewTimer(waitingInterval)
	defer timer.Stop()
	for {
		leader, changed := b.cluster.Raft().WatchLeader()
		if leader != nil {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-timer.C():
			if err := b.formation.CheckControllers(ctx); err != nil {
				return err
			}
			timer.Reset(waitingInterval)
		}
	}
}

// setWaitReason sets the function that says what the current step of the startup is waiting for.
func (b *Broker) setWaitReason(reason func() string) { b.waitingFor.Store(&reason) }

// waitReason says what the starting node is waiting for, or returns "".
func (b *Broker) waitReason() string {
	if reason := b.waitingFor.Load(); reason != nil {
		return (*reason)()
	}
	return ""
}

// logWaiting logs what the starting node is waiting for whenever that changes, until ctx ends. That
// becomes a warning once the start takes longer than normal.
func (b *Broker) logWaiting(ctx context.Context) {
	const normalChecks = 5 // as on a busy machine
	log := b.logger.Info
	var logged string
	for checks := 0; env.Sleep(ctx, b.env.Clock, waitingInterval) == nil; checks++ {
		if checks == normalChecks {
			log = b.logger.Warn
			logged = ""
		}
		if reason := b.waitReason(); reason != logged && reason != "" {
			log("the node is not ready yet", "reason", reason)
			logged = reason
		}
	}
}
