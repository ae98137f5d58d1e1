package postgres

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/test/support/long"
	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

// The whole histories of LiteLLM (Prisma) and Wagtail (Django) run under one process of the source. A
// second slot tells which changes PostgreSQL has logged. A sink follows, whose database is not migrated.
// Nobody requests a resync.
func TestSourceFollowsMigrationHistories(t *testing.T) {
	if !long.IsOn() {
		t.Skip("run make test-long")
	}
	t.Parallel()
	python := peers.Python(t, "testdata/requirements.txt")
	broker, _, _ := subject.StartWithHTTPAPIs(t, quickBroker()...)
	for application, format := range map[string]string{"litellm": "avro", "wagtail": "json"} {
		t.Run(application, func(t *testing.T) {
			t.Parallel()
			r := withSource(newRigOn(t, broker.Address, sharedServer(t)), "")
			to := newRigOn(t, broker.Address, sharedServer(t))
			source := r.stream("public.*", "--format", format, "--verify-interval", "1s")
			to.start("sink", to.name, "--topics", r.name+".*", "--alter-tables")
			r.exec(fmt.Sprintf("SELECT pg_create_logical_replication_slot('%s', 'pgoutput')", r.name))
			migrate := exec.Command(python, "testdata/migrate.py", application, r.server.URL(r.name), r.slot())
			var stderr strings.Builder
			migrate.Stderr = &stderr
			summary, err := migrate.Output()
			if err != nil {
				t.Fatalf("%v\n%s", err, &stderr)
			}

			changes := 0
			logged := r.loggedPositions(r.name)
			for table, positions := range logged {
				changes += len(positions)
				r.awaitTopic(table, func(records []sourceRecord) error {
					for _, record := range records {
						delete(positions, record.position)
					}
					if len(positions) > 0 {
						return fmt.Errorf("the changes %v are missing", positions)
					}
					return nil
				})
			}
			remedies := 0
			poll.Every(3*admin.ConnectorReportInterval).For(3*time.Minute).UntilNoError(t, "the sink is equal", func() error {
				err := r.compareTables(to)
				if err != nil {
					remedies += to.applyRemedies()
				}
				return err
			})
			// The source cannot know that the converted columns have kept their values.
			r.awaitStatus(1, "outdated table", "was converted")
			r.moldau("pg", "dismiss", r.name)
			r.awaitStatus(0)
			if changes < 1000 || strings.Contains(source.output.String(), "retrying") {
				t.Error("want over 1,000 changes, and no retry")
			}
			t.Logf("%s; %d changes of %d tables; %d remedies", bytes.TrimSpace(summary), changes, len(logged), remedies)
		})
	}
}

// compareTables compares a sink with the source's current tables and columns, as far as they have a key.
func (r *sourceRig) compareTables(sink *rig) error {
	const selects = `SELECT format('SELECT ROW(%s)::text FROM %s ORDER BY 1',
			string_agg(quote_ident(attname), ', '), c.oid::regclass)
		FROM pg_class c JOIN pg_index ON indrelid = c.oid AND indisprimary
		JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attgenerated = ''
		WHERE relnamespace = 'public'::regnamespace GROUP BY c.oid`
	for sql := range strings.Lines(r.query(selects)) {
		got, err := querySQL(r.t.Context(), sink.server.URL(sink.name), sql)
		if want := r.query(sql); err != nil || got != want {
			return errors.Join(err, fmt.Errorf("%sgot  %s\nwant %s", sql, got, want))
		}
	}
	if output, code := sink.run("status", sink.name); code != 0 {
		return errors.New(output)
	}
	return nil
}

// loggedPositions returns by table the header pg.position of each change that a slot has.
func (r *sourceRig) loggedPositions(slot string) map[string]map[string]bool {
	const query = `SELECT encode(data, 'hex')
		FROM pg_logical_slot_get_binary_changes('%s', NULL, NULL, 'proto_version', '1', 'publication_names', '%s')`
	positions := map[string]map[string]bool{}
	names := map[uint32]string{}
	var commit pglogrepl.LSN
	var index int
	add := func(relation uint32) {
		index++
		table := names[relation]
		if positions[table] == nil {
			positions[table] = map[string]bool{}
		}
		positions[table][fmt.Sprintf("%s:%d", commit, index)] = true
	}
	for line := range strings.FieldsSeq(r.query(fmt.Sprintf(query, slot, r.slot()))) {
		data, _ := hex.DecodeString(line)
		message, err := pglogrepl.Parse(data)
		if err != nil {
			r.t.Fatal(err)
		}
		switch m := message.(type) {
		case *pglogrepl.BeginMessage:
			commit, index = m.FinalLSN, 0
		case *pglogrepl.RelationMessage:
			names[m.RelationID] = m.RelationName
		case *pglogrepl.InsertMessage:
			add(m.RelationID)
		case *pglogrepl.UpdateMessage:
			add(m.RelationID)
		case *pglogrepl.DeleteMessage:
			add(m.RelationID)
		case *pglogrepl.TruncateMessage:
			index++
		}
	}
	return positions
}
