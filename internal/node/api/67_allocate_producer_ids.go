package api

// AllocateProducerIds (key 67), version 0
//
// Behaviour: Reserves a block of 1000 producer IDs for a broker whose epoch is current (T-2,
// KIP-730). Only nodes send this request.

// The handler is brokerRequest, which all requests from brokers to the controller share.
