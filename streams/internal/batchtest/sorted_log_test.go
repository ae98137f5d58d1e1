package batchtest

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/moldautest"
	"github.com/moldau/moldau/streams"
)

func TestCatchUpLogsTheRecordsThatWaitInASort(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("runs an application against a broker")
	}
	c := moldautest.Start(t, moldautest.Topics(1, "in", "other", "out"))
	for _, topic := range []string{"in", "in", "other"} {
		c.Produce(t, &kgo.Record{Topic: topic, Key: []byte("a"), Value: []byte("a")})
	}
	var log strings.Builder
	app, err := streams.New(build(t, sortedCopy(time.Hour)), streams.Config{
		ApplicationID: application,
		Brokers:       c.Addrs(),
		Logger:        slog.New(slog.NewTextHandler(&log, nil)),
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := app.CatchUp(t.Context()); err != nil {
		t.Fatal(err)
	}
	if want := "records_waiting_in_sort=3"; !strings.Contains(log.String(), want) {
		t.Errorf("the log lacks %s:\n%s", want, &log)
	}
}
