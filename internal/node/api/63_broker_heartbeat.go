package api

// BrokerHeartbeat (key 63), versions 0–2
//
// Behaviour: Extends a broker's session, unfences the broker once it has applied its registration,
// and performs a controlled shutdown. Only nodes send this request.
// Version notes: v1 adds offline log directories (R-44, KIP-858); v2 cordoned ones (KIP-1066).

// The handler is brokerRequest, which all requests from brokers to the controller share.
