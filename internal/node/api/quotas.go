package api

import (
	"time"

	"github.com/moldau/moldau/internal/node/listener/quota"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/wire"
)

// quotaClient returns the identity under which the caller's quotas are looked up. ok is false if no
// quota can apply: the cluster has none, or the caller is a node.
func (h *Handlers) quotaClient(c *server.Call) (client quota.Client, ok bool) {
	// An internal caller is another node, and SelfPrincipal marks a node's own requests.
	if !h.Quotas.Enabled() || c.Internal() || c.Principal == SelfPrincipal {
		return client, false
	}
	return quota.Client{Principal: c.Principal, ClientID: c.ClientID}, true
}

// meterRequest runs a handler and charges its time to the caller's request_percentage (KIP-124). The
// time until the handler returns or blocks decides the throttle time of this response. The time to
// encode the response is charged afterwards.
func (h *Handlers) meterRequest(c *server.Call, handle handler) server.Pending {
	client, ok := h.quotaClient(c)
	if !ok || c.Key == wire.ApiVersions { // a client sends ApiVersions before it logs in
		return handle(h, c)
	}
	if _, limited := h.Quotas.PerWindow(quota.Request, client); !limited {
		return handle(h, c)
	}
	start := h.Env.Clock.Now()
	p := handle(h, c)
	// The request quota does not apply to a Produce with acks=0 (W-7).
	if !p.HasResponse() {
		return p
	}
	end := c.BlockedAt     // when the handler began to wait, or zero
	if end.Before(start) { // this handler has not blocked
		end = h.Env.Clock.Now()
	}
	return p.Throttled(h.Quotas.Charge(quota.Request, client, end.Sub(start).Seconds())).
		AfterEncoding(func(took time.Duration) { h.Quotas.Charge(quota.Request, client, took.Seconds()) })
}

// chargeProduce charges a Produce request to its sender and returns the throttle time.
func (h *Handlers) chargeProduce(c *server.Call) time.Duration {
	client, ok := h.quotaClient(c)
	if !ok {
		return 0
	}
	return h.Quotas.Charge(quota.Produce, client, float64(len(c.Body)))
}

// applyQuota limits the response to one window of the consumer's quota, which keeps throttle times
// short. If it returns a throttle time, the response must be empty.
//
// A consumer that has exceeded its quota is served, because its connection has been muted for the
// throttle time of its previous response. That is not true of a new connection, so the first fetch
// on it only receives the throttle time. Otherwise a consumer could escape its quota by
// reconnecting.
func (f *fetchOp) applyQuota(c *server.Call) (throttle time.Duration) {
	client, ok := f.handlers.quotaClient(c)
	if !ok || f.fromFollower() {
		return 0
	}
	perWindow, limited := f.handlers.Quotas.PerWindow(quota.Fetch, client)
	if !limited {
		return 0
	}
	if !c.FetchedUnderQuota { // the connection's first fetch to which a quota applies
		c.FetchedUnderQuota = true
		throttle = f.handlers.Quotas.Charge(quota.Fetch, client, 0) // only asks for the throttle time
	}
	f.metered = throttle == 0 // whether chargeFetch charges the response
	f.reader.MaxBytes = int(min(float64(f.reader.MaxBytes), max(perWindow, 1)))
	return throttle
}

// chargeFetch charges the records of the response to the consumer and returns the throttle time.
func (f *fetchOp) chargeFetch() time.Duration {
	if !f.metered {
		return 0
	}
	client := quota.Client{Principal: f.caller.Principal, ClientID: f.clientID}
	return f.handlers.Quotas.Charge(quota.Fetch, client, float64(f.reader.Bytes()))
}

// mutationMeter charges the partitions that one request creates or deletes to the client's
// controller_mutation_rate (S-52, KIP-599).
type mutationMeter struct {
	quotas *quota.Manager // nil if no quota applies; a nil Manager throttles nothing
	client quota.Client
	// strict rejects topics while the client is over its quota. Older request versions lack the
	// error code, so their topics are admitted and the connection is muted.
	strict   bool
	throttle time.Duration
}

// newMutationMeter returns the meter for a request whose versions are strict from strictFrom on.
func (h *Handlers) newMutationMeter(c *server.Call, strictFrom int16) *mutationMeter {
	client, ok := h.quotaClient(c)
	if !ok {
		return &mutationMeter{}
	}
	return &mutationMeter{quotas: h.Quotas, client: client, strict: c.Version >= strictFrom}
}

// admit charges the partitions of one topic, and reports whether they may be created or deleted.
func (m *mutationMeter) admit(partitions int) (ok bool) {
	if !m.strict {
		m.throttle = m.quotas.Charge(quota.Mutation, m.client, float64(partitions))
		return true
	}
	throttle, ok := m.quotas.TryCharge(quota.Mutation, m.client, float64(partitions))
	m.throttle = max(m.throttle, throttle)
	return ok
}

func (m *mutationMeter) throttleMillis() int32 { return int32(m.throttle.Milliseconds()) }
