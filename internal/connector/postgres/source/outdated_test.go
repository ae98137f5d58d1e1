package source

import (
	"log/slog"
	"testing"

	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/postgres"
)

func TestDroppedPartitionsHideNoMigration(t *testing.T) {
	t.Parallel()
	const dropped, renamed = "the partition p1 " + causeDropped, "the column a was renamed to b"
	runner := &postgres.Runner{Runner: &connector.Runner{Log: slog.New(slog.DiscardHandler)}}
	s := &session{inspection: &inspection{Source: &Source{Runner: runner}}}
	events := &table{Phase: phaseStreaming, current: new(definition)}
	expect := func(warning string, isOutdated bool) {
		t.Helper()
		if events.Warning != warning || events.isOutdated() != isOutdated {
			t.Fatalf("got %q, outdated %t; want %q, %t", events.Warning, events.isOutdated(), warning, isOutdated)
		}
	}
	s.warn(events, renamed)
	s.warnOfRemovedRows(events, dropped)
	expect(renamed, true)

	events.dismiss()
	s.warnOfRemovedRows(events, dropped)
	expect(dropped, true)

	events.dismiss()
	s.warnOfRemovedRows(events, "the partition p2 "+causeTruncated)
	expect(dropped, false)
	s.warn(events, renamed)
	expect(renamed, true)
}
