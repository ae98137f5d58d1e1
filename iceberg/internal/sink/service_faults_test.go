package sink

import (
	"context"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/iceberg/internal/rows"
	"github.com/moldau/moldau/internal/connector"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newSink(services *services, hasCatalog bool) *sink {
	s := &sink{runner: &connector.Runner{Log: slog.New(slog.DiscardHandler)}, budget: newBudget()}
	s.MaintenanceInterval = time.Millisecond
	s.Warehouse = "s3://acme/lake"
	if hasCatalog {
		s.Catalog = services.catalogURL
		s.CatalogProperties = map[string]string{"credential": "sink:secret", "s3.endpoint": services.storeURL}
	}
	return s
}

// startSession returns a session without Kafka, to which the test adds the records.
func startSession(t *testing.T, sink *sink) *session {
	f := &feed{sink: sink, log: sink.runner.Log}
	f.Topic, f.Table = "orders", "lake.orders"
	tables, err := sink.openWarehouse(t.Context())
	must(t, err)
	t.Cleanup(func() { _ = tables.Close() })
	s := &session{feed: f, tables: tables, account: sink.budget.openAccount()}
	s.table, err = s.loadOrCreateTable(t.Context())
	must(t, err)
	s.stored, err = readPosition(s.table)
	must(t, err)
	s.next = s.stored.clone()
	s.converter = rows.NewConverter(s.table.Schema(), s.declared, nil)
	return s
}

func (s *session) commitRecord(ctx context.Context) error {
	next := s.next.Partitions[0].Next
	if err := s.add(ctx, &kgo.Record{Offset: next, Timestamp: time.UnixMilli(1)}); err != nil {
		return err
	}
	s.next.Partitions[0] = offset{Next: next + 1}
	return s.commit(ctx)
}

func expectTotal(t *testing.T, s *session, what string, want int) {
	t.Helper()
	must(t, s.reload(t.Context()))
	if got := s.table.CurrentSnapshot().Summary.Properties["total-"+what]; got != strconv.Itoa(want) {
		t.Errorf("the table has %s %s, want %d", got, what, want)
	}
}

func TestCatalogForgetsItsTokens(t *testing.T) {
	for _, refusal := range []string{`{"error":{"code":401,"type":"NotAuthorizedException"}}`, "Jwt is expired"} {
		services := startServices(t)
		s := startSession(t, newSink(services, true))
		must(t, s.commitRecord(t.Context()))
		services.change(func() { services.token, services.refusal = "second", refusal })
		must(t, s.commitRecord(t.Context()))
		expectTotal(t, s, "records", 2)
	}
}

func TestVendedKeysExpireOnAQuietTopic(t *testing.T) {
	services := startServices(t)
	vend := func(token string) {
		services.config = map[string]string{
			"s3.access-key-id": "vended", "s3.secret-access-key": "s", "s3.session-token": token,
		}
		services.refuse = func(r *http.Request) (int, string) {
			if r.Header.Get("X-Amz-Security-Token") != token {
				return 400, "ExpiredToken"
			}
			return 0, ""
		}
	}
	services.change(func() { vend("first") })
	s := startSession(t, newSink(services, true))
	must(t, s.commitRecord(t.Context()))
	services.change(func() { vend("second") })
	must(t, s.commitRecord(t.Context()))
	expectTotal(t, s, "records", 2)
}

func TestFilesAreMergedWithoutDeletions(t *testing.T) {
	for name, c := range map[string]struct {
		hasCatalog    bool
		deleteEnabled string
		warning       string
	}{
		"directory":    {warning: refusalWarning},
		"catalog":      {hasCatalog: true, warning: refusalWarning},
		"catalog says": {hasCatalog: true, deleteEnabled: "false"},
	} {
		t.Run(name, func(t *testing.T) {
			services := startServices(t)
			services.config["s3.delete-enabled"] = c.deleteEnabled
			services.refuse = func(r *http.Request) (int, string) {
				if r.Method == http.MethodDelete {
					return 403, "AccessDenied"
				}
				return 0, ""
			}
			s := startSession(t, newSink(services, c.hasCatalog))
			for range snapshotsMin + 2 {
				must(t, s.commitRecord(t.Context()))
			}
			must(t, s.maintainIfDue(t.Context()))
			expectTotal(t, s, "data-files", 1)
			if got := s.status().Warning; got != c.warning {
				t.Errorf("the warning is %q", got)
			}
		})
	}
}

func TestStoreTakesOneWriteASecond(t *testing.T) {
	if testing.Short() {
		t.Skip("it waits for a second")
	}
	services := startServices(t)
	written := map[string]time.Time{}
	services.refuse = func(r *http.Request) (int, string) {
		if r.Method == http.MethodPut && r.Header.Get("If-None-Match") == "" {
			if time.Since(written[r.URL.Path]) < time.Second {
				return 429, "TooManyRequests"
			}
			written[r.URL.Path] = time.Now()
		}
		return 0, ""
	}
	s := startSession(t, newSink(services, false))
	must(t, s.commitRecord(t.Context()))
	expectTotal(t, s, "records", 1)
}

func TestStoreWithoutConditionalWritesStopsTheSink(t *testing.T) {
	services := startServices(t)
	services.refuse = func(*http.Request) (int, string) { return 501, "NotImplemented" }
	_, err := newSink(services, false).openWarehouse(t.Context())
	if !isPermanent(err) || !strings.Contains(hintOf(err), "--catalog") {
		t.Errorf("got %v", err)
	}
}
