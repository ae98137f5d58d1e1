package api

// BrokerRegistration (key 62), versions 0–4
//
// Behaviour: Registers a broker process as fenced and returns its broker epoch. A node ID
// whose previous process still has a session is rejected with DUPLICATE_BROKER_REGISTRATION. Only
// nodes send this request.
// Version notes: v2 adds the log directories, which are required; v3 the previous broker epoch, by
// which a broker that has lost no data remains an eligible leader replica (KIP-966).
// Differs from Apache: A session ends as soon as its process is known to have exited, so a restarted
// broker does not wait for broker.session.timeout.ms.

// The handler is brokerRequest, which all requests from brokers to the controller share.
