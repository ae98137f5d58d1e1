package api

// AssignReplicasToDirs (key 73), version 0
//
// Behaviour: Records the log directories that hold a broker's replicas (R-44, KIP-858). Only nodes
// send this request.

// The handler is brokerRequest, which all requests from brokers to the controller share.
