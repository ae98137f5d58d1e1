package api

import (
	"fmt"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/node/transactions"
	"github.com/moldau/moldau/internal/proto/wire"
)

const (
	onBroker     = server.ForBrokers
	onController = server.ForControllers
	onBoth       = server.ForBrokers | server.ForControllers
)

// Route describes how the broker serves one API key.
type Route struct {
	Key wire.Key
	// Advertised is the version range that ApiVersions reports. Versions below ServedFrom are
	// advertised but rejected: Produce advertises v0 for old librdkafka clients.
	Advertised wire.Range
	ServedFrom int16
	On         server.Kind
	// Overlap allows the connection's next request to start before this one has its response (W-5).
	Overlap bool
	handle  handler
}

// Forwarded reports whether the route's handler runs on the active controller, to which every node
// forwards the request (KIP-590). errorResponse must support each of these requests.
func (r *Route) Forwarded() bool {
	switch r.Key {
	case wire.CreateTopics, wire.DeleteTopics, wire.CreatePartitions, wire.AlterConfigs, wire.IncrementalAlterConfigs,
		wire.ElectLeaders, wire.AlterPartitionReassignments, wire.ListPartitionReassignments, wire.UpdateFeatures,
		wire.CreateAcls, wire.DeleteAcls,
		wire.AlterClientQuotas, wire.AlterUserScramCredentials,
		wire.DescribeQuorum, wire.UnregisterBroker, wire.AddRaftVoter, wire.RemoveRaftVoter:
		return true
	}
	return false
}

// routes lists the supported API keys with their versions and listener kinds. The ApiVersions
// response is derived from it.
//
// The versions that Kafka 4.0 removed (KIP-896) are served too, except for those of Produce and
// Fetch, which carry the message formats v0 and v1, and of AlterPartition, which only nodes send.
var routes = [...]Route{
	{wire.Produce, wire.Range{Min: 0, Max: 13}, 3, onBroker, true, (*Broker).produce},
	{wire.Fetch, wire.Range{Min: 4, Max: 18}, 4, onBroker, true, (*Broker).fetch},
	{wire.ListOffsets, wire.Range{Min: 0, Max: 11}, 0, onBroker, false, asyncHandler(listOffsets)},
	{wire.Metadata, wire.Range{Min: 0, Max: 13}, 0, onBroker, false, asyncHandler(describeMetadata)},
	{wire.OffsetCommit, wire.Range{Min: 0, Max: 10}, 0, onBroker, false, asyncHandler(offsetCommit)},
	{wire.OffsetFetch, wire.Range{Min: 0, Max: 10}, 0, onBroker, false, asyncHandler(offsetFetch)},
	{wire.FindCoordinator, wire.Range{Min: 0, Max: 6}, 0, onBroker, false, asyncHandler(findCoordinator)},
	{wire.JoinGroup, wire.Range{Min: 0, Max: 9}, 0, onBroker, false, asyncHandler(joinGroup)},
	{wire.Heartbeat, wire.Range{Min: 0, Max: 4}, 0, onBroker, false, asyncHandler(heartbeat)},
	{wire.LeaveGroup, wire.Range{Min: 0, Max: 5}, 0, onBroker, false, asyncHandler(leaveGroup)},
	{wire.SyncGroup, wire.Range{Min: 0, Max: 5}, 0, onBroker, false, asyncHandler(syncGroup)},
	{wire.DescribeGroups, wire.Range{Min: 0, Max: 6}, 0, onBroker, false, asyncHandler(describeGroups)},
	{wire.ListGroups, wire.Range{Min: 0, Max: 5}, 0, onBroker, false, asyncHandler(listGroups)},
	{wire.SaslHandshake, wire.Range{Min: 0, Max: 1}, 0, onBoth, false, syncHandler(saslHandshake)},
	{wire.ApiVersions, wire.Range{Min: 0, Max: 5}, 0, onBoth, false, apiVersions},
	{wire.CreateTopics, wire.Range{Min: 0, Max: 7}, 0, onBoth, false, asyncHandler(createTopics)},
	{wire.DeleteTopics, wire.Range{Min: 0, Max: 6}, 0, onBoth, false, asyncHandler(deleteTopics)},
	{wire.DeleteRecords, wire.Range{Min: 0, Max: 2}, 0, onBroker, false, asyncHandler(deleteRecords)},
	{wire.InitProducerID, wire.Range{Min: 0, Max: 5}, 0, onBroker, false, asyncHandler(initProducerID)},
	{wire.OffsetForLeaderEpoch, wire.Range{Min: 0, Max: 4}, 0, onBroker, false, syncHandler(offsetForLeaderEpoch)},
	{wire.AddPartitionsToTxn, wire.Range{Min: 0, Max: 5}, 0, onBroker, false, asyncHandler(addPartitionsToTxn)},
	{wire.AddOffsetsToTxn, wire.Range{Min: 0, Max: 4}, 0, onBroker, false, asyncHandler(addOffsetsToTxn)},
	{wire.EndTxn, wire.Range{Min: 0, Max: 5}, 0, onBroker, false, asyncHandler(endTxn)},
	{wire.WriteTxnMarkers, wire.Range{Min: 0, Max: 2}, 0, onBroker, false, asyncHandler(writeTxnMarkers)},
	{wire.TxnOffsetCommit, wire.Range{Min: 0, Max: 6}, 0, onBroker, false, asyncHandler(txnOffsetCommit)},
	{wire.DescribeAcls, wire.Range{Min: 0, Max: 3}, 0, onBoth, false, syncHandler(describeACLs)},
	{wire.CreateAcls, wire.Range{Min: 0, Max: 3}, 0, onBoth, false, asyncHandler(createACLs)},
	{wire.DeleteAcls, wire.Range{Min: 0, Max: 3}, 0, onBoth, false, asyncHandler(deleteACLs)},
	{wire.DescribeConfigs, wire.Range{Min: 0, Max: 4}, 0, onBoth, false, syncHandler(describeConfigs)},
	{wire.AlterConfigs, wire.Range{Min: 0, Max: 2}, 0, onBoth, false, asyncHandler(alterConfigs)},
	{wire.AlterReplicaLogDirs, wire.Range{Min: 0, Max: 2}, 0, onBroker, false, syncHandler(alterReplicaLogDirs)},
	{wire.DescribeLogDirs, wire.Range{Min: 0, Max: 5}, 0, onBroker, false, syncHandler(describeLogDirs)},
	{wire.SaslAuthenticate, wire.Range{Min: 0, Max: 2}, 0, onBoth, false, syncHandler(saslAuthenticate)},
	{wire.CreatePartitions, wire.Range{Min: 0, Max: 3}, 0, onBoth, false, asyncHandler(createPartitions)},
	{wire.CreateDelegationToken, wire.Range{Min: 0, Max: 3}, 0, onBoth, false, syncHandler(createDelegationToken)},
	{wire.RenewDelegationToken, wire.Range{Min: 0, Max: 2}, 0, onBoth, false, syncHandler(renewDelegationToken)},
	{wire.ExpireDelegationToken, wire.Range{Min: 0, Max: 2}, 0, onBoth, false, syncHandler(expireDelegationToken)},
	{wire.DescribeDelegationToken, wire.Range{Min: 0, Max: 3}, 0, onBoth, false, syncHandler(describeDelegationToken)},
	{wire.DeleteGroups, wire.Range{Min: 0, Max: 3}, 0, onBroker, false, asyncHandler(deleteGroups)},
	{wire.ElectLeaders, wire.Range{Min: 0, Max: 2}, 0, onBoth, false, asyncHandler(electLeaders)},
	{wire.IncrementalAlterConfigs, wire.Range{Min: 0, Max: 1}, 0, onBoth, false, asyncHandler(incrementalAlterConfigs)},
	{wire.AlterPartitionReassignments, wire.Range{Min: 0, Max: 1}, 0, onBoth, false,
		asyncHandler(alterPartitionReassignments)},
	{wire.ListPartitionReassignments, wire.Range{Min: 0, Max: 0}, 0, onBoth, false,
		syncHandler(listPartitionReassignments)},
	{wire.OffsetDelete, wire.Range{Min: 0, Max: 0}, 0, onBroker, false, asyncHandler(offsetDelete)},
	{wire.DescribeClientQuotas, wire.Range{Min: 0, Max: 1}, 0, onBroker, false, syncHandler(describeClientQuotas)},
	{wire.AlterClientQuotas, wire.Range{Min: 0, Max: 1}, 0, onBoth, false, asyncHandler(alterClientQuotas)},
	{wire.DescribeUserScramCredentials, wire.Range{Min: 0, Max: 0}, 0, onBoth, false,
		syncHandler(describeUserScramCredentials)},
	{wire.AlterUserScramCredentials, wire.Range{Min: 0, Max: 0}, 0, onBoth, false,
		asyncHandler(alterUserScramCredentials)},
	{wire.DescribeQuorum, wire.Range{Min: 0, Max: 2}, 0, onBoth, false, syncHandler(describeQuorum)},
	{wire.AlterPartition, wire.Range{Min: 2, Max: 3}, 2, onController, false, asyncHandler(brokerRequest)},
	{wire.UpdateFeatures, wire.Range{Min: 0, Max: 2}, 0, onBoth, false, asyncHandler(updateFeatures)},
	{wire.Envelope, wire.Range{Min: 0, Max: 0}, 0, onController, false, asyncHandler(envelope)},
	{wire.DescribeCluster, wire.Range{Min: 0, Max: 2}, 0, onBoth, false, syncHandler(describeCluster)},
	{wire.DescribeProducers, wire.Range{Min: 0, Max: 0}, 0, onBroker, false, syncHandler(describeProducers)},
	{wire.BrokerRegistration, wire.Range{Min: 0, Max: 4}, 0, onController, false, asyncHandler(brokerRequest)},
	{wire.BrokerHeartbeat, wire.Range{Min: 0, Max: 2}, 0, onController, false, asyncHandler(brokerRequest)},
	{wire.UnregisterBroker, wire.Range{Min: 0, Max: 0}, 0, onBoth, false, asyncHandler(unregisterBroker)},
	{wire.DescribeTransactions, wire.Range{Min: 0, Max: 0}, 0, onBroker, false, asyncHandler(describeTransactions)},
	{wire.ListTransactions, wire.Range{Min: 0, Max: 2}, 0, onBroker, false, asyncHandler(listTransactions)},
	{wire.AllocateProducerIDs, wire.Range{Min: 0, Max: 0}, 0, onController, false, asyncHandler(brokerRequest)},
	{wire.ConsumerGroupHeartbeat, wire.Range{Min: 0, Max: 1}, 0, onBroker, false, asyncHandler(consumerGroupHeartbeat)},
	{wire.ConsumerGroupDescribe, wire.Range{Min: 0, Max: 1}, 0, onBroker, false, asyncHandler(consumerGroupDescribe)},
	{wire.AssignReplicasToDirs, wire.Range{Min: 0, Max: 0}, 0, onController, false, asyncHandler(brokerRequest)},
	{wire.ListConfigResources, wire.Range{Min: 0, Max: 1}, 0, onBroker, false, syncHandler(listConfigResources)},
	{wire.DescribeTopicPartitions, wire.Range{Min: 0, Max: 0}, 0, onBroker, false,
		syncHandler(describeTopicPartitions)},
	{wire.AddRaftVoter, wire.Range{Min: 0, Max: 1}, 0, onBoth, false, asyncHandler(addRaftVoter)},
	{wire.RemoveRaftVoter, wire.Range{Min: 0, Max: 0}, 0, onBoth, false, asyncHandler(removeRaftVoter)},
}

// privateRoutes lists the handlers of the private API keys, which only other nodes send. They are
// served on every listener, in version 0, on internal connections. The node itself serves Hello
// and the requests of cluster formation.
var privateRoutes = map[wire.Key]handler{
	wire.QuorumMessage:        quorumMessage,
	wire.QuorumRequest:        quorumRequest,
	wire.CheckTxnParticipants: coordinatorQuery((*transactions.Cluster).ServeCheckParticipants),
	wire.ReportDataLoss:       coordinatorQuery((*transactions.Cluster).ServeReportDataLoss),
	wire.WakeFetch:            wakeFetch,
	wire.VerifyLog:            verifyLog,
}

// Routes returns the routing table, sorted by key. The caller must not modify it.
func Routes() []Route { return routes[:] }

// keyEnd is an exclusive upper bound on the supported API keys.
const keyEnd = 128

// bindRoutes indexes the routes by key and binds their handlers to b. Handlers read the table
// through b, because a direct reference would be an initialization cycle.
func (b *Broker) bindRoutes(routes []Route) {
	b.routes = routes
	for i := range routes {
		r := &routes[i]
		b.byKey[r.Key] = r
		handle := r.handle
		if r.Forwarded() {
			handle = asyncHandler(forward)
		}
		b.serverRoutes[r.Key] = server.Route{
			Handle: func(
				c *server.Call,
			) server.Pending {
				return b.meterRequest(c, handle)
			},
			Overlap: r.Overlap,
		}
	}
}

// Route implements server.Router (W-4).
func (b *Broker) Route(key wire.Key, version int16, kind server.Kind) (server.Route, error) {
	if handle := privateRoutes[key]; handle != nil && version == 0 {
		return b.internalRoute(handle), nil
	}
	if key < 0 || key >= keyEnd || b.byKey[key] == nil {
		return server.Route{}, fmt.Errorf("request %s (key %d) is not served", key, int16(key))
	}
	r := b.byKey[key]
	if r.On&kind == 0 && r.On != onController {
		return server.Route{}, fmt.Errorf("request %s is not served on this kind of listener", key)
	}
	// ApiVersions responds to an unknown version with its supported range (W-30).
	if (version < r.ServedFrom || version > r.Advertised.Max) && key != wire.ApiVersions {
		return server.Route{}, &server.UnsupportedVersionError{
			Key:     key,
			Version: version,
			Served:  wire.Range{Min: r.ServedFrom, Max: r.Advertised.Max},
		}
	}
	if r.On&kind == 0 { // a node without a controller listener is a controller on its broker listener
		return b.internalRoute(r.handle), nil
	}
	return b.serverRoutes[key], nil
}

// internalRoute returns a route that closes the connection unless the caller is another node. The
// permission is checked again, because it may have been revoked since the connection's Hello.
func (b *Broker) internalRoute(handle handler) server.Route {
	return server.Route{Handle: func(c *server.Call) server.Pending {
		if !b.allowedCluster(c, access.ClusterAction) || !c.Internal() {
			return server.CloseConnection(fmt.Errorf("request %s is served only to nodes of this cluster", c.Key))
		}
		return handle(b, c)
	}}
}
