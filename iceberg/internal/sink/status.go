package sink

import (
	"errors"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/metric"
)

type tableStatus struct {
	admin.ConnectorTable
	// completeAt is a time such that the table has all records that were committed before it, or the
	// time at which this copy became active.
	completeAt time.Time
}

func (f *feed) status() tableStatus {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.mu.status
	s.Table, s.Topic = f.Table, f.Topic
	return s
}

// report changes the table's status, and updates its lag.
func (f *feed) report(update func(*tableStatus)) {
	f.mu.Lock()
	update(&f.mu.status)
	if f.stored.Partitions != nil {
		f.mu.status.Lag = new(f.stored.reportedLag(f.topic))
	}
	f.mu.Unlock()
	f.reportTables()
}

func (s *sink) reportTables() {
	s.runner.Report(func(status *admin.ConnectorStatus) {
		status.State = admin.ConnectorRunning
		status.Tables = nil
		for _, f := range s.feeds.all() {
			status.Tables = append(status.Tables, f.status().ConnectorTable)
		}
	})
}

// reportProgress clears an error only once the table has advanced or lacks nothing. A retry that
// fails again therefore does not reset an alert.
func (f *feed) reportProgress(hasCommitted bool) {
	f.report(func(s *tableStatus) {
		isComplete := f.stored.lag(f.topic) == 0
		if hasCommitted || isComplete || s.Error == "" {
			s.State = string(admin.ConnectorRunning)
			s.Error = ""
		}
		if isComplete || f.target.Listed.IsZero() {
			f.target = f.topic
		}
		if f.stored.lag(f.target) == 0 {
			s.completeAt = f.target.Listed
			f.target = f.topic
		}
	})
}

func (f *feed) reportError(state admin.ConnectorState, err error) {
	f.runner.CountRetry()
	message := err.Error()
	if hint := hintOf(err); hint != "" {
		message += "; " + hint
	}
	if message != f.status().Error {
		f.log.Warn("the table is "+string(state), "error", message)
	}
	f.report(func(s *tableStatus) {
		s.State = string(state)
		s.Error = message
	})
}

func hintOf(err error) string {
	if hinted, ok := errors.AsType[*admin.Error](err); ok {
		return hinted.Hint
	}
	return ""
}

func (s *sink) writeMetrics(w *metric.Writer) {
	feeds := s.feeds.all()
	labels := func(f *feed) []string { return s.runner.Labels("topic", f.Topic) }
	for _, f := range feeds {
		w.Counter("moldau_iceberg_sink_records_total", "Records that were committed to the table.",
			f.status().Rows, labels(f)...)
	}
	for _, f := range feeds {
		w.Counter("moldau_iceberg_sink_invalid_records_total", "Records that were kept in _kafka_raw.",
			f.status().DeadLetters, labels(f)...)
	}
	for _, f := range feeds {
		if lag := f.status().Lag; lag != nil {
			w.Gauge("moldau_iceberg_sink_lag", "Offsets that the table lacks, also behind an open transaction.",
				float64(*lag), labels(f)...)
		}
	}
	for _, f := range feeds {
		if at := f.status().completeAt; !at.IsZero() {
			w.Gauge("moldau_iceberg_sink_delay_seconds", "How long ago the topic had no records that the table lacks.",
				time.Since(at).Seconds(), labels(f)...)
		}
	}
}
