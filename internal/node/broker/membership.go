package broker

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/control/cluster"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// createMembership creates the components through which this node takes part in the cluster. They
// are idle until the metadata quorum runs.
func (b *Broker) createMembership() {
	b.controllerClient = cluster.NewControllerClient(cluster.ClientOptions{
		Env:      b.env,
		Metadata: b.cluster,
		Pool:     b.controllerPool,
		Local: func(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
			return b.api.ServeLocal(ctx, req)
		},
	})
	b.registryClient = cluster.NewRegistryClient(b.controllerClient)
	b.controller = cluster.NewController(cluster.ControllerOptions{
		Env:                b.env,
		Logger:             b.logger,
		Config:             b.dynamic,
		Metadata:           b.cluster,
		Identity:           b.identity,
		Dialer:             b.brokerDialer,
		InitialUsers:       b.sasl.initialUsers,
		TokenCheckInterval: b.sasl.tokens.CheckInterval,
	})
	b.member = cluster.NewMember(cluster.MemberOptions{
		Env:          b.env,
		Logger:       b.logger,
		Config:       b.dynamic,
		Metadata:     b.cluster,
		Controller:   b.controllerClient,
		Clock:        b.clock,
		ReportLog:    b.reportLog, // the controller compares the logs of a partition without a leader
		CordonedDirs: b.cordonedDirs,
		Fail:         b.fail,
		Health:       b.health,
	})
}

// register adds this broker to the cluster, as fenced.
func (b *Broker) register(ctx context.Context) error {
	b.onStop(b.member.Close)
	b.setWaitReason(b.member.WaitReason)
	r := controller.Registration{
		ClusterID:      b.logs.ClusterID(),
		Broker:         b.config.NodeID,
		Incarnation:    b.incarnation,
		PreviousEpoch:  b.logs.PreviousEpoch(), // -1 if writes of the previous run may be lost
		Synced:         b.logs.SyncedLogs(),
		Rack:           b.config.Rack,
		LogDirs:        b.logs.DirectoryIDs(),
		Static:         b.staticConfig,
		SessionTimeout: b.config.Membership.SessionTimeout,
		StaticUsers:    b.sasl.config.StaticUsers(),
	}
	for _, l := range b.advertised(b.config.AdvertisedListeners) {
		at := len(r.Endpoints)
		if l.Name == b.config.InterBrokerListener {
			// A dedicated controller connects to the first endpoint to notice when the process
			// exits.
			at = 0
		}
		r.Endpoints = slices.Insert(r.Endpoints, at, staterecord.Endpoint{
			Name:             l.Name,
			Host:             l.Host,
			Port:             uint16(l.Port),
			SecurityProtocol: l.ProtocolID(),
		})
	}
	if err := b.member.Register(ctx, r); err != nil {
		return err
	}
	b.runTask("health monitor", b.health.Run)
	return nil
}

// The limits of a controlled shutdown. After a fatal error the broker may be unable to apply
// metadata, so it waits only long enough to tell the controller.
const (
	shutdownTimeout       = 10 * time.Second
	failedShutdownTimeout = time.Second
)

// unfence makes the broker eligible for leadership, and arranges to give that up first at shutdown.
func (b *Broker) unfence(ctx context.Context) error {
	b.onStop(func() {
		timeout := shutdownTimeout
		if b.running.Err() != nil { // a fatal error
			timeout = failedShutdownTimeout
		} else {
			b.awaitFollowers()
		}
		before := b.cluster.Image()
		b.member.ShutDown(timeout)
		b.member.Close() // its callbacks use the log manager
		b.linger(before)
	})
	// The controller must first know of the replicas whose files are gone, or it could elect them.
	if err := b.replicas.AwaitLostReports(ctx); err != nil {
		return err
	}
	return b.member.Unfence(ctx)
}

// awaitFollowers gives the followers a limited time to fetch what was acknowledged with acks=1.
func (b *Broker) awaitFollowers() {
	const pollInterval = 5 * time.Millisecond
	ctx, cancel := env.WithTimeout(b.running, b.env.Clock, replica.LeaderChangeWaitMax)
	defer cancel()
	waiting := slices.Clone(b.partitions.All())
	for {
		waiting = slices.DeleteFunc(waiting, (*partition.Partition).PrepareStop)
		if len(waiting) == 0 {
			return
		}
		if err := env.Sleep(ctx, b.env.Clock, pollInterval); err != nil {
			b.logger.Warn("stopping although an in-sync follower lacks records that were acknowledged with acks=1",
				"partitions", len(waiting), "example", waiting[0].Name.String())
			return
		}
	}
}

// reportLog describes a local replica for an election. It returns false while the log is loading.
func (b *Broker) reportLog(topic *metadata.Topic, index int32) (controller.LogReport, bool) {
	p := b.partitions.Get(topic.ID, index)
	if p == nil || p.Loading() {
		return controller.LogReport{}, false
	}
	log := p.Log()
	if log == nil {
		return controller.ReportUnreadableLog(), true
	}
	isFaulty := p.Fault() != nil // it is offline or corrupt
	report := controller.ReportLog(log, p.HighWatermark(), isFaulty)
	// An unverified log was written under metadata that the cluster has lost, and has neither led
	// nor matched a leader since.
	report.Unverified = p.Unverified()
	report.AwaitsSync = p.AwaitsSync()
	return report, true
}

// cordonedDirs returns the IDs of the directories in cordoned.log.dirs.
func (b *Broker) cordonedDirs(im *metadata.Image) []ident.DirectoryID {
	overrides := im.Config(metadata.Resource{
		Type: staterecord.BrokerResource,
		Name: strconv.Itoa(int(b.config.NodeID)),
	})
	if _, ok := overrides["cordoned.log.dirs"]; !ok { // avoids resolving the config for every image
		return b.logs.DirectoryIDsOf(b.config.CordonedLogDirs)
	}
	return b.logs.DirectoryIDsOf(b.dynamic.Broker(im).CordonedLogDirs)
}
