package postgres

import (
	"fmt"
	"testing"
)

// setTimeouts sets all timeouts that a database can have. The server lists them, so the tests fail when a
// new version adds one. The function timeouts returns those that apply to a session.
func (r *rig) setTimeouts() {
	const all = `FROM pg_catalog.pg_settings
		WHERE name LIKE '%\_timeout' AND context = 'user' AND name <> 'wal_sender_timeout'`
	r.exec(`CREATE FUNCTION timeouts() RETURNS text LANGUAGE sql
		AS $$SELECT coalesce(string_agg(name, ' '), 'none') ` + all + ` AND setting <> '0'$$`)
	r.exec(r.query(fmt.Sprintf("SELECT 'ALTER DATABASE %s SET ' || name || ' = 60000;' %s", r.name, all)))
}

func TestSourceHasNoTimeoutOfTheDatabase(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), plainTable)
	r.setTimeouts()
	r.exec("ALTER DATABASE " + r.name + " SET wal_sender_timeout = '200ms'")
	r.exec(`CREATE TABLE seen (timeouts text);
		CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql
			AS 'BEGIN INSERT INTO public.seen SELECT public.timeouts(); END';
		CREATE EVENT TRIGGER note ON ddl_command_end WHEN TAG IN ('CREATE PUBLICATION') EXECUTE FUNCTION note()`)
	r.stream("a")
	r.await("SELECT DISTINCT timeouts FROM seen", "none")

	sender := "SELECT active_pid FROM pg_replication_slots WHERE slot_name = '" + r.slot() + "'"
	before := r.query(sender)
	r.exec("SELECT pg_sleep(1.5)") // longer than the time between two heartbeats
	if after := r.query(sender); before == "" || after != before {
		t.Errorf("the slot was read by the process %q, and then by %q", before, after)
	}
}

func TestSinkHasNoTimeoutOfTheDatabase(t *testing.T) {
	r := newSinkRig(t, "CREATE TABLE t (id int PRIMARY KEY, timeouts text)")
	r.setTimeouts()
	r.exec(`CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN new.timeouts = timeouts(); RETURN new; END';
		CREATE TRIGGER note BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION note();
		ALTER TABLE t ENABLE ALWAYS TRIGGER note`)
	r.startSink()
	r.produce(`{"id":1,"timeouts":""}`)
	r.await("SELECT timeouts FROM t", "none")
}
