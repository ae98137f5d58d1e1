package postgres

import (
	"fmt"
	"testing"

	"github.com/moldau/moldau/test/support/long"
	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

// The servers have the settings that docs/develop/postgres/managed.md lists.
func TestSourceContinuesOnAStandbyWithASyncedSlot(t *testing.T) {
	if !long.IsOn() {
		t.Skip("run make test-long")
	}
	t.Parallel()
	primary := peers.StartPostgres(t, "fsync=off")
	r := withSource(newRigOn(t, subject.Address(t), primary), plainTable)
	if r.query("SELECT current_setting('server_version_num')::int < 170000") == "t" {
		t.Skip("slots are synced from PostgreSQL 17 on")
	}
	r.exec("SELECT pg_create_physical_replication_slot('standby', true)")
	standby := primary.StartStandby(t, "primary_slot_name=standby", "sync_replication_slots=on",
		"hot_standby_feedback=on", "primary_conninfo="+primary.URL("postgres"))
	r.exec("ALTER SYSTEM SET synchronized_standby_slots = 'standby'")
	r.exec("SELECT pg_reload_conf()")
	r.writeDSN(fmt.Sprintf("host=127.0.0.1,127.0.0.1 port=%d,%d user=postgres dbname=%s sslmode=disable "+
		"target_session_attrs=primary", primary.Port, standby.Port, r.name))

	r.stream("a")
	patiently.Until(t, "the standby has a lasting copy of the slot", func() bool {
		r.exec("SELECT pg_log_standby_snapshot()") // as a busy primary does, which lets the slot advance
		const isReady = "SELECT synced AND NOT temporary AND invalidation_reason IS NULL FROM pg_replication_slots"
		got, _ := querySQL(t.Context(), standby.URL("postgres"), isReady)
		return got == "t"
	})
	r.exec("UPDATE a SET n = 2")
	records := []string{`r {"id":1} {"id":1,"n":1}`, `u {"id":1} {"id":1,"n":2}`}
	r.awaitRecords("a", records...)

	primary.Kill()
	r.server = standby
	r.exec("SELECT pg_promote()")
	r.exec("UPDATE a SET n = 3")
	r.awaitRecords("a", append(records, `u {"id":1} {"id":1,"n":3}`)...)
}
