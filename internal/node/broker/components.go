package broker

import (
	"context"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/resolver"
	"github.com/moldau/moldau/internal/node/api"
	"github.com/moldau/moldau/internal/node/coordinator/transactions"
	"github.com/moldau/moldau/internal/node/observe/status"
	"github.com/moldau/moldau/internal/node/peer"
	"github.com/moldau/moldau/internal/node/replication/backupsession"
	"github.com/moldau/moldau/internal/node/replication/replicas"
	"github.com/moldau/moldau/internal/proto/ident"
)

// createComponents creates the components that need the node's identity. They are idle until the
// later steps start them.
func (b *Broker) createComponents(context.Context) error {
	b.createHealth()
	b.createMembership()
	b.createTier()
	b.isr = b.newISRUpdater()
	b.fetchers = b.newFetchers()
	b.mirrorFetchers = b.newMirrorFetchers() // copy partitions from other clusters
	b.replicas = replicas.New(replicas.Options{
		ISR:             b.isr,
		Fetchers:        b.fetchers,
		Clock:           b.env.Clock,
		AssignDirectory: b.member.AssignDirectory,
		Logger:          b.logger,
		Config:          b.dynamic,
		Partitions:      b.partitions,
		Logs:            b.logs,
		Listener:        replicaListener{b},
		TopicExists:     b.topicExists,
	})
	b.newCoordinators()
	b.producerIDs = transactions.NewProducerIDPool(b.member)
	backups := backupsession.NewManager(backupsession.Options{
		Env:        b.env,
		Logger:     b.logger,
		Self:       b.config.NodeID,
		Metadata:   b.cluster,
		Partitions: b.partitions,
		Markers:    b.markers,
	})
	b.onStop(backups.Stop)
	b.snapshots = b.newSnapshotServer() // gives consistent offsets to the clusters that copy this one
	if err := b.bindRegistry(); err != nil {
		return err
	}
	b.api = api.New(api.Options{
		Env:              b.env,
		Logger:           b.logger,
		Metadata:         b.cluster,
		Partitions:       b.partitions,
		Brokers:          b.brokers,
		Groups:           b.groups,
		Transactions:     b.transactions,
		TxnCluster:       b.txnCluster,
		ShareCoordinator: b.shareCoordinator,
		ShareState:       b.shareState,
		Markers:          b.markers,
		ProducerIDs:      b.producerIDs,
		Guard:            b.guard, // the authorizer and the audit log
		Backups:          backups,
		Tier:             b.tier,
		Controller:       b.controller,
		ControllerClient: b.controllerClient,
		Raft:             b.cluster.Raft,
		Remote:           b.remoteReader,
		Diagnostics:      b.diagnostics,
		SendToNode:       b.sendToNode,
		LogLevel:         b.recentLog, // which has the logger's level
		KerberosReplays:  b.sasl.replays,
		Warnings:         b.warnings,
		UnlistedNodes:    b.unlistedNodes,
		MirrorStatus:     b.mirrorFetchers.Status,
		Snapshots:        b.snapshots,
		Traffic:          b.server.Traffic,
		Health:           b.health,
		Resolver:         b.resolver, // of config provider placeholders (KIP-297)
		RemoveVoter:      b.cluster.RemoveVoter,
		ServeRegistry:    b.cluster.ServeRegistry,
		Registry:         b.registryClient,
		RebalanceJournal: func(group string) []byte { // the group's recent rebalances
			return status.EncodeJournal(statusSource{b}, b.startedAt, group)
		},
		Logs:              b.logs,
		NewUUID:           func() ident.UUID { return ident.NewUUID(b.env.Rand) },
		ScheduleISRUpdate: b.isr.Schedule,
		LeaderThrottle:    &b.replicas.LeaderThrottle,
		Quotas:            b.quotas,
		CheckOwnConfig:    b.checkSecurityUpdate,
		Config:            b.handlerConfig(),
	})
	b.onStop(b.api.Regexes.Stop) // runs after serve's cleanup has stopped the coordinators
	b.deadLetters = b.newDeadLetterWriter()
	b.shares = b.newShareManager()
	b.api.Shares = b.shares
	if b.config.IsBroker() {
		b.mirrorTasks = b.newMirrorTasks()
		b.api.MirrorCommand = b.mirrorTasks.Serve
	}
	b.registry = b.newRegistry()
	b.reporting = b.reportingComponents() // those with metrics or health warnings
	return nil
}

// handlerConfig returns the settings that the request handlers read.
func (b *Broker) handlerConfig() api.Config {
	return api.Config{
		ClusterID:             b.logs.ClusterID(),
		Self:                  b.config.NodeID,
		Broker:                &b.config,
		Static:                b.reportedStaticConfig(),
		DiskIgnoresCase:       b.logs.IgnoresCase(),
		AutoCreateTopics:      b.config.AutoCreateTopics,
		FetchMaxBytes:         int(b.config.FetchMaxBytes),
		FetchSessions:         int(b.config.FetchSessionSlots),
		PartitionsPerResponse: int(b.config.MaxRequestPartitionSizeLimit),
		RequestTimeout:        b.config.RequestTimeout,
		StaticUsers:           b.sasl.config.StaticUsers(),
		Tokens:                b.sasl.tokens,
	}
}

// createPeers prepares the connections to other nodes. They are closed after everything else.
func (b *Broker) createPeers() {
	b.incarnation = ident.NewUUID(b.env.Rand) // tells this start of the node from earlier ones
	// paths tells a refusal by a proxy or a firewall from the exit of the other node's process.
	paths := peer.NewPaths(func(id ident.BrokerID) bool { return b.server.IsConnectedTo(id) })
	hosts := resolver.New(b.env)
	b.onStop(hosts.Close)
	newDialer := func(s config.Security) *peer.Dialer {
		return &peer.Dialer{
			Env:            b.env,
			Security:       b.peerSecurity(s),
			Self:           b.identity,
			OnWrongCluster: b.meetForeignNode,
			Paths:          paths,
			Resolver:       hosts,
		}
	}
	b.brokerDialer = newDialer(b.config.InterBrokerSecurity())
	b.controllerDialer = newDialer(b.config.ControllerSecurity())
	b.controllerPool = peer.NewPool(b.controllerDialer)
	b.brokers = &peer.Brokers{
		Pool:     peer.NewPool(b.brokerDialer),
		Image:    b.cluster.Image,
		Listener: b.config.InterBrokerListener,
	}
	b.onStop(b.controllerPool.Close)
	b.onStop(b.brokers.Pool.Close)
}
