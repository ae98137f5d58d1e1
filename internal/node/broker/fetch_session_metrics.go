package broker

import "github.com/moldau/moldau/internal/kit/metric"

// writeFetchSessions writes Kafka's FetchSessionCache metrics.
func writeFetchSessions(w *metric.Writer, count, partitions int, evictions int64) {
	w.IntGauge("kafka_server_fetchsessioncache_numincrementalfetchsessions", "Cached incremental fetch sessions", count)
	w.IntGauge("kafka_server_fetchsessioncache_numincrementalfetchpartitionscached",
		"Partitions in fetch sessions", partitions)
	w.Counter("kafka_server_fetchsessioncache_incrementalfetchsessionevictions_total",
		"Fetch sessions evicted from the cache", evictions)
}
