package status

import "github.com/moldau/moldau/internal/node/certs"

// writeTLS writes the metrics of the listeners that use TLS, if there are any.
func (s *scrape) writeTLS(listeners []certs.Status) {
	if len(listeners) == 0 {
		return
	}
	for _, l := range listeners {
		if !l.Expiry.IsZero() {
			s.Gauge("moldau_tls_certificate_expiry_timestamp_seconds",
				"Unix time at which the listener's certificate chain expires",
				float64(l.Expiry.Unix()), "listener", l.Listener)
		}
	}
	for _, l := range listeners {
		if !l.TrustExpiry.IsZero() {
			s.Gauge("moldau_tls_truststore_expiry_timestamp_seconds",
				"Unix time at which the last certificate of the trust store expires",
				float64(l.TrustExpiry.Unix()), "listener", l.Listener)
		}
	}
	for _, l := range listeners {
		s.gauge("moldau_tls_reload_failed", "1 while the listener's stores are unusable and it keeps the previous ones",
			boolToInt(l.Failure != ""), "listener", l.Listener)
	}
	m := s.src.Server()
	s.Counter("moldau_tls_handshakes_total", "Completed TLS handshakes on the Kafka listeners", m.Handshakes.Load())
	s.Counter("moldau_tls_handshakes_failed_total", "Failed TLS handshakes on the Kafka listeners",
		m.HandshakesFailed.Load())
	s.Gauge("moldau_tls_send_memory_bytes", "Memory in use for encrypting responses in batches",
		float64(m.SendBudget.Used()))
}
