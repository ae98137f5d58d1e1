package postgres

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/moldau/moldau/internal/connector/postgres"
)

// The server lists its timeouts, so the test fails when a new version adds one.
func TestNoTimeoutOfTheDatabaseApplies(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	const timeouts = "FROM pg_catalog.pg_settings WHERE name LIKE '%\\_timeout' AND context = 'user'"
	r.exec(r.query(fmt.Sprintf("SELECT 'ALTER DATABASE %s SET ' || name || ' = 30000;' %s", r.name, timeouts)))
	database, err := postgres.OpenDatabase(r.dsnFile)
	if err != nil {
		t.Fatal(err)
	}
	expect := func(kind string, conn *pgconn.PgConn, want string) {
		defer postgres.Close(conn)
		query := "SELECT string_agg(name || '=' || setting, ' ') " + timeouts + " AND setting <> '0'"
		if kind != "replication" {
			query += " AND name <> 'wal_sender_timeout'"
		}
		results, err := conn.Exec(t.Context(), query).ReadAll()
		if err != nil {
			t.Fatal(err)
		}
		if got := string(results[0].Rows[0][0]); got != want {
			t.Errorf("a connection for %s has the timeouts %q, want %q", kind, got, want)
		}
	}
	reading, err := database.Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	expect("reading", reading.PgConn(), "")
	writing, err := database.ConnectForWriting(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	expect("writing", writing.PgConn(), "")
	replication, err := database.ConnectReplication(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	expect("replication", replication, "wal_sender_timeout=60000")
}
