package quota

import (
	"cmp"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/kit/metric"
)

// WriteMetrics writes one series for each client and quota that was used in the last hour (S-54).
func (m *Manager) WriteMetrics(w *metric.Writer) {
	all := m.Usage()
	slices.SortFunc(all, func(a, b Usage) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Entity.User.Name, b.Entity.User.Name),
			cmp.Compare(a.Entity.ClientID.Name, b.Entity.ClientID.Name),
			cmp.Compare(a.Entity.IP.Name, b.Entity.IP.Name))
	})
	// A bucket tracks one client's usage of one quota. Two can have equal labels, such as a user's
	// before and after a quota for its empty client ID, but a series must appear only once.
	all = slices.CompactFunc(all, func(a, b Usage) bool { return slices.Equal(quotaLabels(a), quotaLabels(b)) })
	w.IntGauge("moldau_quota_buckets", "Pairs of a client and a quota whose usage is tracked", len(all))
	const unit = "bytes, seconds of request time, partitions or connections"
	for _, u := range all {
		w.Gauge("moldau_quota_limit", "The client's quota, in "+unit+" per second", u.Rate, quotaLabels(u)...)
	}
	for _, u := range all {
		w.FloatCounter("moldau_quota_used_total", "Usage charged to the client's quota, in "+unit, u.Used,
			quotaLabels(u)...)
	}
	for _, u := range all {
		w.FloatCounter("moldau_quota_throttle_seconds_total", "Throttle times given to the client",
			u.ThrottledSeconds, quotaLabels(u)...)
	}
}

// quotaLabels returns the labels of a bucket. Clients choose the names, which must be valid UTF-8.
func quotaLabels(u Usage) []string {
	return []string{
		"quota", u.Kind.Key(), "user", strings.ToValidUTF8(u.Entity.User.Name, "?"),
		"client_id", strings.ToValidUTF8(u.Entity.ClientID.Name, "?"), "ip", u.Entity.IP.Name,
	}
}
