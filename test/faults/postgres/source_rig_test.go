package postgres

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/test/support/subject"
)

// A sourceRig runs the source that has the name of the rig.
type sourceRig struct {
	*rig
	kafka *kgo.Client
	kadm  *kadm.Client
	admin *admin.Client
}

// withSource runs setup in the rig's database.
func withSource(r *rig, setup string) *sourceRig {
	r.t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(r.bootstrap, ",")...), kgo.MetadataMinAge(10*time.Millisecond))
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(client.Close)
	r.exec(setup)
	return &sourceRig{r, client, kadm.NewClient(client), admin.NewClient(client)}
}

func (r *sourceRig) launch(tables string, flags ...string) *connector {
	r.t.Helper()
	return r.start(append([]string{"source", r.name, "--tables", tables, "--verify-interval", "300ms"}, flags...)...)
}

// stream starts the source and waits until its copies are done.
func (r *sourceRig) stream(tables string, flags ...string) *connector {
	r.t.Helper()
	c := r.launch(tables, flags...)
	c.awaitOutput("streaming changes")
	return c
}

func (r *sourceRig) resync(flags ...string) {
	r.t.Helper()
	if output, code := r.run(append([]string{"resync", r.name, "--yes"}, flags...)...); code != 0 {
		r.t.Fatal(output)
	}
}

// moldau runs a command that must succeed, and returns its standard output.
func (r *sourceRig) moldau(args ...string) string {
	r.t.Helper()
	stdout, stderr, code := subject.RunCommand(r.t, append(args, "-b", r.bootstrap)...)
	if code != 0 {
		r.t.Fatalf("%v: %s", args, stderr)
	}
	return stdout
}

func (r *sourceRig) topic(table string) string { return r.name + ".public." + table }

func (r *sourceRig) slot() string { return "moldau_" + r.name }

type sourceRecord struct{ op, position, key, value, omitted, exact, since string }

// visit reads the committed records of a topic, partition by partition.
func (r *sourceRig) visit(topic string, visit func(sourceRecord)) error {
	ctx := r.t.Context()
	starts, err := r.kadm.ListStartOffsets(ctx, topic)
	ends, endsErr := r.kadm.ListCommittedOffsets(ctx, topic)
	err = cmp.Or(err, endsErr, starts.Error(), ends.Error())
	for p := int32(0); err == nil && int(p) < len(ends[topic]); p++ {
		all := admin.OffsetRange{Start: starts[topic][p].Offset, End: ends[topic][p].Offset}
		err = r.admin.ReadCommittedRecords(ctx, topic, p, all, func(found admin.Record) bool {
			record := sourceRecord{key: string(found.Key), value: string(found.Value)}
			fields := map[string]*string{
				"pg.op":       &record.op,
				"pg.position": &record.position,
				"pg.omitted":  &record.omitted,
				"pg.exact":    &record.exact,
				"pg.since":    &record.since,
			}
			for _, header := range found.Headers {
				if field := fields[string(header.Key)]; field != nil {
					*field = string(header.Value)
				}
			}
			visit(record)
			return true
		})
	}
	return err
}

func (r *sourceRig) awaitTopic(table string, check func([]sourceRecord) error) {
	r.t.Helper()
	patiently.UntilNoError(r.t, "the topic of "+table+" is as expected", func() error {
		hasExited := r.connectors[len(r.connectors)-1].HasExited()
		var records []sourceRecord
		err := r.visit(r.topic(table), func(record sourceRecord) { records = append(records, record) })
		if err == nil {
			err = check(records)
		}
		if err != nil && hasExited {
			r.t.Fatalf("the source has exited: %v", err)
		}
		return err
	})
}

// awaitRecords waits until a table's topic has exactly these records, each as "op key value omitted".
func (r *sourceRig) awaitRecords(table string, want ...string) {
	r.t.Helper()
	r.awaitTopic(table, func(records []sourceRecord) error {
		var got []string
		for _, record := range records {
			got = append(got, strings.TrimSpace(record.op+" "+record.key+" "+record.value+" "+record.omitted))
		}
		if len(got) >= len(want) && !slices.Equal(got, want) {
			r.t.Fatalf("got:\n%.4000s\nwant:\n%.4000s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
		if len(got) < len(want) {
			return fmt.Errorf("got only %.1000q", got)
		}
		return nil
	})
}

// awaitEqual waits until the last value of each key is a row of the table, and returns the number of
// records by operation. It fails if two changes have the same position and key.
func (r *sourceRig) awaitEqual(table string) (counts map[string]int) {
	r.t.Helper()
	want := normalizeRows(strings.Split(r.query("SELECT to_json(t) FROM "+table+" t"), "\n"))
	r.awaitTopic(table, func(records []sourceRecord) error {
		counts = map[string]int{}
		rows, seen := map[string]string{}, map[sourceRecord]bool{}
		for _, record := range records {
			if seen[record] && record.op != "t" {
				r.t.Fatalf("%v is repeated", record)
			}
			seen[record] = true
			counts[record.op]++
			rows[record.key] = record.value
		}
		if got := normalizeRows(slices.Collect(maps.Values(rows))); !slices.Equal(got, want) {
			return fmt.Errorf("got %.500s, want %.500s", fmt.Sprint(got), fmt.Sprint(want))
		}
		return nil
	})
	return counts
}

// normalizeRows sorts JSON objects, and leaves out empty texts and null fields.
func normalizeRows(texts []string) (rows []string) {
	for _, text := range texts {
		var row map[string]any
		if json.Unmarshal([]byte(text), &row) == nil {
			maps.DeleteFunc(row, func(_ string, value any) bool { return value == nil })
			text = fmt.Sprint(row)
		}
		if text != "" {
			rows = append(rows, text)
		}
	}
	slices.Sort(rows)
	return rows
}

// loggedWarning returns the last line of the log that says that older records of a table may differ.
func loggedWarning(c *connector, table string) (last string) {
	for line := range strings.Lines(c.output.String()) {
		if strings.Contains(line, "older records may differ") && strings.Contains(line, " table=public."+table+" ") {
			last = line
		}
	}
	return last
}

// awaitWarning waits until the log says that older records may differ, with the cause and the remedy.
func (r *sourceRig) awaitWarning(c *connector, table, cause string) {
	r.t.Helper()
	patiently.Until(r.t, "the source warns of "+table+": "+cause, func() bool {
		line := loggedWarning(c, table)
		return strings.Contains(line, cause) && strings.Contains(line, "pg resync "+r.name+" --tables public."+table)
	})
}

// awaitStatus waits until `moldau pg status` has an exit code and all the texts.
func (r *rig) awaitStatus(wantCode int, texts ...string) {
	r.t.Helper()
	patiently.UntilNoError(r.t, fmt.Sprintf("the status has %q", texts), func() error {
		output, code := r.run("status", r.name)
		isMissing := func(text string) bool { return !strings.Contains(output, text) }
		if code != wantCode || slices.ContainsFunc(texts, isMissing) {
			time.Sleep(300 * time.Millisecond) // each attempt starts a process
			return fmt.Errorf("got exit code %d:\n%s", code, output)
		}
		return nil
	})
}
