package status

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/node/quota"
	"github.com/moldau/moldau/internal/node/sasl"
)

// writeQuotas writes one series for each client and quota that was used in the last hour (S-54).
func (s *scrape) writeQuotas(all []quota.Usage) {
	slices.SortFunc(all, func(a, b quota.Usage) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Entity.User.Name, b.Entity.User.Name),
			cmp.Compare(a.Entity.ClientID.Name, b.Entity.ClientID.Name),
			cmp.Compare(a.Entity.IP.Name, b.Entity.IP.Name))
	})
	// Buckets can have equal labels, such as a user's before and after a quota for its empty client ID.
	all = slices.CompactFunc(all, func(a, b quota.Usage) bool { return slices.Equal(quotaLabels(a), quotaLabels(b)) })
	s.gauge("moldau_quota_buckets", "Pairs of a client and a quota whose usage is tracked", len(all))
	const unit = "bytes, seconds of request time, partitions or connections"
	for _, u := range all {
		s.Gauge("moldau_quota_limit", "The client's quota, in "+unit+" per second", u.Rate, quotaLabels(u)...)
	}
	for _, u := range all {
		s.FloatCounter("moldau_quota_used_total", "Usage charged to the client's quota, in "+unit, u.Used,
			quotaLabels(u)...)
	}
	for _, u := range all {
		s.FloatCounter("moldau_quota_throttle_seconds_total", "Throttle times given to the client",
			u.ThrottledSeconds, quotaLabels(u)...)
	}
}

// quotaLabels returns the labels of a bucket. Clients choose the names, which must be valid UTF-8.
func quotaLabels(u quota.Usage) []string {
	return []string{
		"quota", u.Kind.Key(), "user", strings.ToValidUTF8(u.Entity.User.Name, "?"),
		"client_id", strings.ToValidUTF8(u.Entity.ClientID.Name, "?"), "ip", u.Entity.IP.Name,
	}
}

// writeLogins writes the outcomes of the SASL authentications by listener.
func (s *scrape) writeLogins(byListener map[string]*sasl.Counters) {
	for _, m := range [...]struct {
		name, help string
		value      func(*sasl.Counters) int64
	}{
		{"successful_authentication_total", "Successful SASL logins", func(c *sasl.Counters) int64 {
			return c.Logins.Load()
		}},
		{"failed_authentication_total", "Failed SASL logins", func(c *sasl.Counters) int64 {
			return c.Failures.Load()
		}},
		{"successful_reauthentication_total", "Successful SASL re-authentications", func(c *sasl.Counters) int64 {
			return c.Reauthentications.Load()
		}},
		{"failed_reauthentication_total", "Failed SASL re-authentications", func(c *sasl.Counters) int64 {
			return c.ReauthsRejected.Load()
		}},
		{"expired_connections_killed_count", "Connections closed for a request after their session expired", func(
			c *sasl.Counters,
		) int64 {
			return c.Expired.Load()
		}},
	} {
		for _, listener := range slices.Sorted(maps.Keys(byListener)) {
			s.Counter("kafka_server_socket_server_metrics_"+m.name, m.help, m.value(byListener[listener]),
				"listener", listener)
		}
	}
}
