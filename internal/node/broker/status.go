package broker

import (
	"cmp"

	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/metric"
	"github.com/moldau/moldau/internal/node/coordinator/transactions"
	"github.com/moldau/moldau/internal/node/observe/status"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
)

// openStatus switches to the complete status pages, which need all components.
func (b *Broker) openStatus() {
	pages := status.New(status.Options{
		Source:     statusSource{b},
		Storage:    b.logs,
		Components: b.reporting,
		Version:    b.version,
		StartedAt:  b.startedAt,
		Now:        b.env.Clock.Now,
		Waiting:    b.waitReason, // of a node that does not serve yet
		// A serving node is not ready until its startup task, such as the creation of topics, has
		// run. Nor is it while other nodes may still resolve its name to its previous address.
		AwaitingTask: func() string { return cmp.Or(b.startupTaskReason(), b.awaitingDNS()) },
		Health:       b.health.Status,
	})
	b.statusPages.Store(&pages)
}

// reportingComponents lists the components that have metrics or warnings, in the order of the warnings.
func (b *Broker) reportingComponents() (c status.Components) {
	c.Add(b.health)
	c.Add(&b.heap)
	c.Add(&b.forgetting)
	c.Add(status.WarningsFunc(b.foreignWarnings)) // contacts with nodes of other clusters
	c.Add(b.formation)                            // nodes that should be voters and are not
	if b.certs.Enabled() {
		c.Add(b.certs)
		c.Add(status.MetricsFunc(b.server.Metrics().WriteTLSMetrics))
	}
	if b.tier != nil {
		c.Add(b.tier)
		c.Add(b.remoteReader)
	}
	c.Add(b.logs)
	if b.config.IsBroker() {
		c.Add(b.clock) // the time on which the nodes agree
		c.Add(b.replicas)
		c.Add(status.WarningsFunc(b.retentionWarnings))
		c.Add(status.WarningsFunc(b.undeleteWarnings))
		c.Add(status.WarningsFunc(b.logs.JournalWarnings))
		c.Add(b.isr)
		c.Add(b.fetchers)
		c.Add(b.mirrorFetchers)
		c.Add(b.snapshots) // of consistent offsets, for the clusters that mirror this one
		c.Add(status.MetricsFunc(b.writeFetchSessions))
		c.Add(groupMetrics{b})
		c.Add(b.groups)
		c.Add(b.shares)
		c.Add(b.deadLetters)
		c.Add(b.mirrorTasks)
		c.Add(transactions.Metrics{Markers: b.markers, LateAfter: b.config.Transactions.TimeoutMax + lateTxnMargin})
		c.Add(b.shareState)
		c.Add(b.api.ClientMetrics)
		c.Add(b.api.Refusals)
		c.Add(status.WarningsFunc(b.listenerWarnings))
	} else {
		c.Add(status.MetricsFunc(b.clock.WriteMetrics)) // the brokers warn about a dedicated controller's clock
	}
	c.Add(status.MetricsFunc(b.writeRESTMetrics))
	if b.registry != nil {
		c.Add(b.registry)
	}
	if b.config.IsController() {
		c.Add(b.controller)
	}
	// If a voter's disk is rolled back, the cluster can lose metadata that this node has seen. Lost
	// retention configs get a warning, because an older value may delete records.
	c.Add(status.WarningsFunc(b.lostRetentionWarnings))
	c.Add(status.WarningsFunc(func() []string { return b.dynamic.Warnings(b.cluster.Image()) }))
	c.Add(b.cluster)
	c.Add(b.server.Metrics())
	c.Add(status.MetricsFunc(b.api.WriteOperationMetrics))
	c.Add(b.prelogin) // connections that have not logged in
	c.Add(b.sasl.authenticators)
	c.Add(status.WarningsFunc(b.keySetWarnings))
	c.Add(status.MetricsFunc(b.writeSASLMetrics))
	c.Add(status.WarningsFunc(b.saslWarnings))
	c.Add(status.WarningsFunc(b.securingWarnings))
	c.Add(b.audit)
	c.Add(status.WarningsFunc(b.groupDenialWarnings))
	c.Add(b.quotas)
	if b.startupTask != nil {
		c.Add(b.startupTask)
	}
	return c
}

// warnings returns the current warnings of all components of this node.
func (b *Broker) warnings() []string { return b.reporting.Warnings() }

// retentionWarnings names the defaults by which this broker has a shorter retention than another.
func (b *Broker) retentionWarnings() []string {
	return controller.RetentionWarnings(b.cluster.Image(), b.config.NodeID)
}

// undeleteWarnings names the topics that an undelete has not finished. One broker reports each.
func (b *Broker) undeleteWarnings() (warnings []string) {
	for _, p := range b.partitions.All() {
		if p.Name.Partition == 0 && p.IsLeader() && p.Settings().UndeleteProducer != nil {
			warnings = append(warnings, "topic "+p.Name.Topic+" accepts no records until its undelete has finished; "+
				"if that was interrupted, run the same command again")
		}
	}
	return warnings
}

// topicExists reports whether the published metadata has a topic with that name.
func (b *Broker) topicExists(name string) bool { return b.cluster.Image().Topic(name) != nil }

func (b *Broker) writeFetchSessions(w *metric.Writer) {
	count, partitions, evictions := b.api.FetchSessions()
	writeFetchSessions(w, count, partitions, evictions)
}

// statusSource adapts a Broker to status.Source.
type statusSource struct{ b *Broker }

func (s statusSource) Stage() status.Stage                   { return status.Stage(s.b.stage.Load()) }
func (s statusSource) Self() ident.BrokerID                  { return s.b.config.NodeID }
func (s statusSource) ClusterID() string                     { return s.b.logs.ClusterID() }
func (s statusSource) Image() *metadata.Image                { return s.b.cluster.Image() }
func (s statusSource) Partitions() []*partition.Partition    { return s.b.partitions.All() }
func (s statusSource) IsActiveController() bool              { return s.b.cluster.Quorum().Leading }
func (s statusSource) QuorumWarnings() []string              { return s.b.controller.QuorumWarnings() }
func (s statusSource) Journal(name string) []group.Rebalance { return s.b.journal.forGroup(name) }

func (s statusSource) Roles() (broker, controller bool) {
	return s.b.config.IsBroker(), s.b.config.IsController()
}
