package api

import (
	"fmt"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/node/transactions"
	"github.com/moldau/moldau/internal/proto/wire"
)

const (
	// These are the kinds of listeners on which a request is served.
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
	On         server.Kind // the kinds of listener that serve it
	// Overlap allows the connection's next request to start before this one has its response (W-5).
	Overlap bool
	handle  handler
}

// Forwarded reports whether the route's handler runs on the active controller, to which every node
// forwards the request (KIP-590). If forwarding fails, errorResponse builds the response, so it needs a
// case for each of these requests.
func (r *Route) Forwarded() bool {
	switch r.Key {
	case wire.CreateTopics, wire.DeleteTopics, wire.CreatePartitions, wire.AlterConfigs, wire.IncrementalAlterConfigs,
		wire.ElectLeaders, wire.AlterPartitionReassignments, wire.ListPartitionReassignments, wire.UpdateFeatures,
		wire.CreateAcls, wire.DeleteAcls,
		wire.AlterClientQuotas, wire.AlterUserScramCredentials,
		wire.CreateDelegationToken, wire.RenewDelegationToken, wire.ExpireDelegationToken,
		wire.DescribeQuorum, wire.UnregisterBroker, wire.UnregisterController, wire.AddRaftVoter, wire.RemoveRaftVoter:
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
	{
		Key:        wire.Produce,
		Advertised: wire.Range{Min: 0, Max: 13},
		ServedFrom: 3,
		On:         onBroker,
		Overlap:    true,
		handle:     (*Handlers).produce,
	},
	{
		Key:        wire.Fetch,
		Advertised: wire.Range{Min: 4, Max: 18},
		ServedFrom: 4,
		On:         onBroker,
		Overlap:    true,
		handle:     (*Handlers).fetch,
	},
	{
		Key:        wire.ListOffsets,
		Advertised: wire.Range{Min: 0, Max: 11},
		On:         onBroker,
		handle:     asyncHandler(listOffsets),
	},
	{
		Key:        wire.Metadata,
		Advertised: wire.Range{Min: 0, Max: 13},
		On:         onBroker,
		handle:     asyncHandler(describeMetadata),
	},
	{
		Key:        wire.OffsetCommit,
		Advertised: wire.Range{Min: 0, Max: 10},
		On:         onBroker,
		handle:     asyncHandler(offsetCommit),
	},
	{
		Key:        wire.OffsetFetch,
		Advertised: wire.Range{Min: 0, Max: 10},
		On:         onBroker,
		handle:     asyncHandler(offsetFetch),
	},
	{
		Key:        wire.FindCoordinator,
		Advertised: wire.Range{Min: 0, Max: 6},
		On:         onBroker,
		handle:     asyncHandler(findCoordinator),
	},
	{
		Key:        wire.JoinGroup,
		Advertised: wire.Range{Min: 0, Max: 9},
		On:         onBroker,
		handle:     asyncHandler(joinGroup),
	},
	{
		Key:        wire.Heartbeat,
		Advertised: wire.Range{Min: 0, Max: 4},
		On:         onBroker,
		handle:     asyncHandler(heartbeat),
	},
	{
		Key:        wire.LeaveGroup,
		Advertised: wire.Range{Min: 0, Max: 5},
		On:         onBroker,
		handle:     asyncHandler(leaveGroup),
	},
	{
		Key:        wire.SyncGroup,
		Advertised: wire.Range{Min: 0, Max: 5},
		On:         onBroker,
		handle:     asyncHandler(syncGroup),
	},
	{
		Key:        wire.DescribeGroups,
		Advertised: wire.Range{Min: 0, Max: 6},
		On:         onBroker,
		handle:     asyncHandler(describeGroups),
	},
	{
		Key:        wire.ListGroups,
		Advertised: wire.Range{Min: 0, Max: 5},
		On:         onBroker,
		handle:     asyncHandler(listGroups),
	},
	{
		Key:        wire.SaslHandshake,
		Advertised: wire.Range{Min: 0, Max: 1},
		On:         onBoth,
		handle:     syncHandler(saslHandshake),
	},
	{
		Key:        wire.ApiVersions,
		Advertised: wire.Range{Min: 0, Max: 5},
		On:         onBoth,
		handle:     apiVersions,
	},
	{
		Key:        wire.CreateTopics,
		Advertised: wire.Range{Min: 0, Max: 7},
		On:         onBoth,
		handle:     asyncHandler(createTopics),
	},
	{
		Key:        wire.DeleteTopics,
		Advertised: wire.Range{Min: 0, Max: 6},
		On:         onBoth,
		handle:     asyncHandler(deleteTopics),
	},
	{
		Key:        wire.DeleteRecords,
		Advertised: wire.Range{Min: 0, Max: 2},
		On:         onBroker,
		handle:     asyncHandler(deleteRecords),
	},
	{
		Key:        wire.InitProducerID,
		Advertised: wire.Range{Min: 0, Max: 5},
		On:         onBroker,
		handle:     asyncHandler(initProducerID),
	},
	{
		Key:        wire.OffsetForLeaderEpoch,
		Advertised: wire.Range{Min: 0, Max: 4},
		On:         onBroker,
		handle:     syncHandler(offsetForLeaderEpoch),
	},
	{
		Key:        wire.AddPartitionsToTxn,
		Advertised: wire.Range{Min: 0, Max: 5},
		On:         onBroker,
		handle:     asyncHandler(addPartitionsToTxn),
	},
	{
		Key:        wire.AddOffsetsToTxn,
		Advertised: wire.Range{Min: 0, Max: 4},
		On:         onBroker,
		handle:     asyncHandler(addOffsetsToTxn),
	},
	{
		Key:        wire.EndTxn,
		Advertised: wire.Range{Min: 0, Max: 5},
		On:         onBroker,
		handle:     asyncHandler(endTxn),
	},
	{
		Key:        wire.WriteTxnMarkers,
		Advertised: wire.Range{Min: 0, Max: 2},
		On:         onBroker,
		handle:     asyncHandler(writeTxnMarkers),
	},
	{
		Key:        wire.TxnOffsetCommit,
		Advertised: wire.Range{Min: 0, Max: 6},
		On:         onBroker,
		handle:     asyncHandler(txnOffsetCommit),
	},
	{
		Key:        wire.DescribeAcls,
		Advertised: wire.Range{Min: 0, Max: 3},
		On:         onBoth,
		handle:     syncHandler(describeACLs),
	},
	{
		Key:        wire.CreateAcls,
		Advertised: wire.Range{Min: 0, Max: 3},
		On:         onBoth,
		handle:     asyncHandler(createACLs),
	},
	{
		Key:        wire.DeleteAcls,
		Advertised: wire.Range{Min: 0, Max: 3},
		On:         onBoth,
		handle:     asyncHandler(deleteACLs),
	},
	{
		Key:        wire.DescribeConfigs,
		Advertised: wire.Range{Min: 0, Max: 4},
		On:         onBoth,
		handle:     syncHandler(describeConfigs),
	},
	{
		Key:        wire.AlterConfigs,
		Advertised: wire.Range{Min: 0, Max: 2},
		On:         onBoth,
		handle:     asyncHandler(alterConfigs),
	},
	{
		Key:        wire.AlterReplicaLogDirs,
		Advertised: wire.Range{Min: 0, Max: 2},
		On:         onBroker,
		handle:     syncHandler(alterReplicaLogDirs),
	},
	{
		Key:        wire.DescribeLogDirs,
		Advertised: wire.Range{Min: 0, Max: 5},
		On:         onBroker,
		handle:     syncHandler(describeLogDirs),
	},
	{
		Key:        wire.SaslAuthenticate,
		Advertised: wire.Range{Min: 0, Max: 2},
		On:         onBoth,
		handle:     syncHandler(saslAuthenticate),
	},
	{
		Key:        wire.CreatePartitions,
		Advertised: wire.Range{Min: 0, Max: 3},
		On:         onBoth,
		handle:     asyncHandler(createPartitions),
	},
	{
		Key:        wire.CreateDelegationToken,
		Advertised: wire.Range{Min: 0, Max: 3},
		On:         onBoth,
		handle:     asyncHandler(createDelegationToken),
	},
	{
		Key:        wire.RenewDelegationToken,
		Advertised: wire.Range{Min: 0, Max: 2},
		On:         onBoth,
		handle:     asyncHandler(renewDelegationToken),
	},
	{
		Key:        wire.ExpireDelegationToken,
		Advertised: wire.Range{Min: 0, Max: 2},
		On:         onBoth,
		handle:     asyncHandler(expireDelegationToken),
	},
	{
		Key:        wire.DescribeDelegationToken,
		Advertised: wire.Range{Min: 0, Max: 3},
		On:         onBoth,
		handle:     syncHandler(describeDelegationToken),
	},
	{
		Key:        wire.DeleteGroups,
		Advertised: wire.Range{Min: 0, Max: 3},
		On:         onBroker,
		handle:     asyncHandler(deleteGroups),
	},
	{
		Key:        wire.ElectLeaders,
		Advertised: wire.Range{Min: 0, Max: 2},
		On:         onBoth,
		handle:     asyncHandler(electLeaders),
	},
	{
		Key:        wire.IncrementalAlterConfigs,
		Advertised: wire.Range{Min: 0, Max: 1},
		On:         onBoth,
		handle:     asyncHandler(incrementalAlterConfigs),
	},
	{
		Key:        wire.AlterPartitionReassignments,
		Advertised: wire.Range{Min: 0, Max: 1},
		On:         onBoth,
		handle:     asyncHandler(alterPartitionReassignments),
	},
	{
		Key:        wire.ListPartitionReassignments,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onBoth,
		handle:     syncHandler(listPartitionReassignments),
	},
	{
		Key:        wire.OffsetDelete,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onBroker,
		handle:     asyncHandler(offsetDelete),
	},
	{
		Key:        wire.DescribeClientQuotas,
		Advertised: wire.Range{Min: 0, Max: 1},
		On:         onBroker,
		handle:     syncHandler(describeClientQuotas),
	},
	{
		Key:        wire.AlterClientQuotas,
		Advertised: wire.Range{Min: 0, Max: 1},
		On:         onBoth,
		handle:     asyncHandler(alterClientQuotas),
	},
	{
		Key:        wire.DescribeUserScramCredentials,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onBoth,
		handle:     syncHandler(describeUserScramCredentials),
	},
	{
		Key:        wire.AlterUserScramCredentials,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onBoth,
		handle:     asyncHandler(alterUserScramCredentials),
	},
	{
		Key:        wire.DescribeQuorum,
		Advertised: wire.Range{Min: 0, Max: 2},
		On:         onBoth,
		handle:     syncHandler(describeQuorum),
	},
	{
		Key:        wire.AlterPartition,
		Advertised: wire.Range{Min: 2, Max: 3},
		ServedFrom: 2,
		On:         onController,
		handle:     asyncHandler(brokerRequest),
	},
	{
		Key:        wire.UpdateFeatures,
		Advertised: wire.Range{Min: 0, Max: 2},
		On:         onBoth,
		handle:     asyncHandler(updateFeatures),
	},
	{
		Key:        wire.Envelope,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onController,
		handle:     asyncHandler(envelope),
	},
	{
		Key:        wire.DescribeCluster,
		Advertised: wire.Range{Min: 0, Max: 2},
		On:         onBoth,
		handle:     asyncHandler(describeCluster),
	},
	{
		Key:        wire.DescribeProducers,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onBroker,
		handle:     syncHandler(describeProducers),
	},
	{
		Key:        wire.BrokerRegistration,
		Advertised: wire.Range{Min: 0, Max: 4},
		On:         onController,
		handle:     asyncHandler(brokerRequest),
	},
	{
		Key:        wire.BrokerHeartbeat,
		Advertised: wire.Range{Min: 0, Max: 2},
		On:         onController,
		handle:     asyncHandler(brokerRequest),
	},
	{
		Key:        wire.UnregisterBroker,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onBoth,
		handle:     asyncHandler(unregisterBroker),
	},
	{
		Key:        wire.DescribeTransactions,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onBroker,
		handle:     asyncHandler(describeTransactions),
	},
	{
		Key:        wire.ListTransactions,
		Advertised: wire.Range{Min: 0, Max: 2},
		On:         onBroker,
		handle:     asyncHandler(listTransactions),
	},
	{
		Key:        wire.AllocateProducerIDs,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onController,
		handle:     asyncHandler(brokerRequest),
	},
	{
		Key:        wire.ConsumerGroupHeartbeat,
		Advertised: wire.Range{Min: 0, Max: 1},
		On:         onBroker,
		handle:     asyncHandler(consumerGroupHeartbeat),
	},
	{
		Key:        wire.ConsumerGroupDescribe,
		Advertised: wire.Range{Min: 0, Max: 1},
		On:         onBroker,
		handle:     asyncHandler(consumerGroupDescribe),
	},
	{
		Key:        wire.GetTelemetrySubscriptions,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onBroker,
		handle:     syncHandler(getTelemetrySubscriptions),
	},
	{
		Key:        wire.PushTelemetry,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onBroker,
		handle:     syncHandler(pushTelemetry),
	},
	{
		Key:        wire.AssignReplicasToDirs,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onController,
		handle:     asyncHandler(brokerRequest),
	},
	{
		Key:        wire.ListConfigResources,
		Advertised: wire.Range{Min: 0, Max: 1},
		On:         onBroker,
		handle:     syncHandler(listConfigResources),
	},
	{
		Key:        wire.DescribeTopicPartitions,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onBroker,
		handle:     syncHandler(describeTopicPartitions),
	},
	{
		Key:        wire.ShareGroupHeartbeat,
		Advertised: wire.Range{Min: 1, Max: 1},
		ServedFrom: 1,
		On:         onBroker,
		handle:     asyncHandler(shareGroupHeartbeat),
	},
	{
		Key:        wire.ShareGroupDescribe,
		Advertised: wire.Range{Min: 1, Max: 1},
		ServedFrom: 1,
		On:         onBroker,
		handle:     asyncHandler(shareGroupDescribe),
	},
	{
		Key:        wire.ShareFetch,
		Advertised: wire.Range{Min: 1, Max: 2},
		ServedFrom: 1,
		On:         onBroker,
		Overlap:    true,
		handle:     asyncHandler(shareFetch),
	},
	{
		Key:        wire.ShareAcknowledge,
		Advertised: wire.Range{Min: 1, Max: 2},
		ServedFrom: 1,
		On:         onBroker,
		Overlap:    true,
		handle:     asyncHandler(shareAcknowledge),
	},
	{
		Key:        wire.AddRaftVoter,
		Advertised: wire.Range{Min: 0, Max: 1},
		On:         onBoth,
		handle:     asyncHandler(addRaftVoter),
	},
	{
		Key:        wire.RemoveRaftVoter,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onBoth,
		handle:     asyncHandler(removeRaftVoter),
	},
	{
		Key:        wire.InitializeShareGroupState,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onBroker,
		handle:     asyncHandler(initializeShareGroupState),
	},
	{
		Key:        wire.ReadShareGroupState,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onBroker,
		handle:     asyncHandler(readShareGroupState),
	},
	{
		Key:        wire.WriteShareGroupState,
		Advertised: wire.Range{Min: 0, Max: 1},
		On:         onBroker,
		handle:     asyncHandler(writeShareGroupState),
	},
	{
		Key:        wire.DeleteShareGroupState,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onBroker,
		handle:     asyncHandler(deleteShareGroupState),
	},
	{
		Key:        wire.ReadShareGroupStateSummary,
		Advertised: wire.Range{Min: 0, Max: 1},
		On:         onBroker,
		handle:     asyncHandler(readShareGroupStateSummary),
	},
	{
		Key:        wire.StreamsGroupHeartbeat,
		Advertised: wire.Range{Min: 0, Max: 1},
		On:         onBroker,
		handle:     asyncHandler(streamsGroupHeartbeat),
	},
	{
		Key:        wire.StreamsGroupDescribe,
		Advertised: wire.Range{Min: 0, Max: 1},
		On:         onBroker,
		handle:     asyncHandler(streamsGroupDescribe),
	},
	{
		Key:        wire.DescribeShareGroupOffsets,
		Advertised: wire.Range{Min: 0, Max: 1},
		On:         onBroker,
		handle:     asyncHandler(describeShareGroupOffsets),
	},
	{
		Key:        wire.AlterShareGroupOffsets,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onBroker,
		handle:     asyncHandler(alterShareGroupOffsets),
	},
	{
		Key:        wire.DeleteShareGroupOffsets,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onBroker,
		handle:     asyncHandler(deleteShareGroupOffsets),
	},
	{
		Key:        wire.StreamsGroupTopologyDescriptionUpdate,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onBroker,
		handle:     asyncHandler(streamsGroupTopologyDescriptionUpdate),
	},
	{
		Key:        wire.UnregisterController,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onBoth,
		handle:     syncHandler(unregisterController),
	},
}

// privateRoutes lists the handlers of Moldau's private API keys, which only other nodes send. They
// are served on every listener, in version 0, on internal connections: those on which a node of
// this cluster has identified itself with the private request Hello. Hello and the requests with
// which a node finds its cluster are served before they reach this table.
var privateRoutes = map[wire.Key]handler{
	// Raft messages of the metadata quorum, without and with a response.
	wire.QuorumMessage: quorumMessage,
	wire.QuorumRequest: quorumRequest,
	// A broker checks the open transactions of its partitions with their coordinators, or has the
	// producers of partitions that may have lost records fenced.
	wire.CheckTxnParticipants: coordinatorQuery((*transactions.Cluster).ServeCheckParticipants),
	wire.ReportDataLoss:       coordinatorQuery((*transactions.Cluster).ServeReportDataLoss),
	// A broker reaches the share coordinators of this one.
	wire.AccessShareState: accessShareState,
	// A follower ends the wait of its own Fetch.
	wire.WakeFetch: wakeFetch,
	// A share coordinator has this broker load share partitions whose stored state has work left,
	// such as dead letters to write, although no member fetches from them.
	wire.LoadSharePartitions: loadSharePartitions,
	// A follower has the leader check records that arrived corrupt.
	wire.VerifyLog: verifyLog,
	// The leader of a share partition appends to a dead-letter topic.
	wire.WriteDeadLetters: writeDeadLetters,
	// A node has the active controller change the schema registry.
	wire.AccessRegistry: accessRegistry,
	// A node asks a voter whether a Kerberos login is a replay.
	wire.AdmitKerberosLogin: admitKerberosLogin,
}

// Routes returns the routing table, sorted by key. The caller must not modify it.
func Routes() []Route { return routes[:] }

// keyEnd is an exclusive upper bound on the supported API keys.
const keyEnd = 128

// bindRoutes indexes the routes by key and binds their handlers to h. Handlers read the table
// through h, because a direct reference would be an initialization cycle.
func (h *Handlers) bindRoutes(routes []Route) {
	h.routes = routes
	for i := range routes {
		r := &routes[i]
		h.byKey[r.Key] = r
		handle := r.handle
		switch {
		case r.Key == wire.IncrementalAlterConfigs:
			handle = asyncHandler(alterLoggerAndForward)
		case r.Forwarded():
			handle = asyncHandler(forward)
		case isUnforwardedMirrorWrite(r.Key):
			// A mirror, which copies another cluster, produces and commits offsets as a client. The
			// writes of an instance that has been replaced must not be executed.
			handle = fenceMirrorTasks(handle)
		}
		h.serverRoutes[r.Key] = server.Route{
			Handle: func(c *server.Call) server.Pending {
				return h.meterRequest(c, handle) // charges the request_percentage quota
			},
			Overlap: r.Overlap,
		}
	}
}

// Route implements server.Router (W-4).
func (h *Handlers) Route(key wire.Key, version int16, kind server.Kind) (server.Route, error) {
	if handle := privateRoutes[key]; handle != nil && version == 0 {
		return h.internalRoute(handle), nil
	}
	r := h.routeOf(key)
	if r == nil {
		return server.Route{}, fmt.Errorf("request %s (key %d) is not served", key, int16(key))
	}
	isOtherListener := r.On&kind == 0
	if isOtherListener && r.On != onController {
		return server.Route{}, fmt.Errorf("request %s is not served on this kind of listener", key)
	}
	isServedVersion := version >= r.ServedFrom && version <= r.Advertised.Max
	// ApiVersions responds to an unknown version with its supported range (W-30).
	if !isServedVersion && key != wire.ApiVersions {
		return server.Route{}, &server.UnsupportedVersionError{
			Key:     key,
			Version: version,
			Served:  wire.Range{Min: r.ServedFrom, Max: r.Advertised.Max},
		}
	}
	// Every node serves a controller's requests on its broker listeners too, but only to other
	// nodes, because a controller need not have a controller listener.
	if isOtherListener {
		return h.internalRoute(r.handle), nil
	}
	return h.serverRoutes[key], nil
}

// routeOf returns the route of a public API key, or nil if the key is not supported.
func (h *Handlers) routeOf(key wire.Key) *Route {
	if key < 0 || key >= keyEnd {
		return nil
	}
	return h.byKey[key]
}

// internalRoute returns a route that closes the connection unless the caller is another node. The
// permission is checked again, because it may have been revoked since the connection's Hello.
func (h *Handlers) internalRoute(handle handler) server.Route {
	return server.Route{Handle: func(c *server.Call) server.Pending {
		if !h.authorizeCluster(c, access.ClusterAction) || !c.Internal() {
			return server.CloseConnection(fmt.Errorf("request %s is served only to nodes of this cluster", c.Key))
		}
		return handle(h, c)
	}}
}
