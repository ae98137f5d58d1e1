package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/client/streamsadmin"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// TestStreamsApplicationLifecycle runs, inspects and resets an application. (ST-117)
func TestStreamsApplicationLifecycle(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for rebalances")
	}
	s, topic := brokerShell(t)
	s.mustRun("", "topic", "create", topic, "-p", "2")
	s.mustRun("a:\nb:\na:\n", "produce", topic, "-K", ":", "-p", "1")
	name := "application-of-" + topic
	kept := name + "-of-others-changelog"
	s.mustRun("", "topic", "create", kept)
	b := streams.NewBuilder()
	keys := streams.Source(b, topic, serde.String, serde.String)
	streams.GroupBy(keys, func(k, _ string) string { return k }).Count(streams.Materialized("counts"))
	topology, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	config := streams.Config{
		ApplicationID:  name,
		Brokers:        []string{strings.TrimPrefix(s.env[1], "MOLDAU_BOOTSTRAP=")},
		Logger:         slog.New(slog.NewTextHandler(&log, nil)),
		InstanceID:     "one",
		RemainInGroup:  true,
		SessionTimeout: 5 * time.Minute, // remains in the group after stopping, as if killed
	}
	app, err := streams.New(topology, config)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	runErr := make(chan error)
	go func() { runErr <- app.Run(ctx) }()
	lag := func() (l streamsadmin.Lag) {
		if r := s.run("", "streams", "lag", name, "-o", "json"); r.code == exitOK {
			if err := json.Unmarshal([]byte(r.stdout), &l); err != nil {
				t.Fatal(err)
			}
		} else {
			t.Log(r.stderr)
		}
		return l
	}
	changelogRecords := func(l streamsadmin.Lag) (n int64) {
		for _, c := range l.Changelogs {
			n += *c.End - *c.Start
		}
		return n
	}
	for begun := time.Now(); changelogRecords(lag()) < 2; {
		if time.Since(begun) > time.Minute {
			t.Fatalf("no changelog records were written: %+v", lag())
		}
	}
	l := lag()
	if len(l.Partitions) != 4 || l.Partitions[1].Task != "0_1" || l.Partitions[1].Kind != "input" ||
		l.Partitions[2].Task != "1_0" || l.Changelogs[1].Task != "1_1" {
		t.Errorf("the lag: %+v", l)
	}
	for _, p := range lag().Partitions {
		if p.Lag == nil { // includes empty partitions, which never get a committed offset
			t.Errorf("the lag of %s-%d is not known", p.Topic, p.Partition)
		}
	}
	var d streamsadmin.Description
	if err := json.Unmarshal([]byte(s.mustRun("", "streams", "describe", name, "-o", "json")), &d); err != nil {
		t.Fatal(err)
	}
	if d.Library != "moldau" || len(d.Members) != 1 || len(d.Members[0].Tasks) != 4 || len(d.Topics) != 3 ||
		d.Inputs[0] != topic {
		t.Errorf("described: %+v", d)
	}
	var listed []streamsadmin.Summary
	if err := json.Unmarshal([]byte(s.mustRun("", "streams", "list", "-o", "json")), &listed); err != nil ||
		!slices.Contains(listed,
			streamsadmin.Summary{Name: name, State: "Stable", Library: "moldau", InternalTopics: 3}) {
		t.Errorf("listed: %+v, %v", listed, err)
	}
	if got := s.mustRun("", "topic", "list"); strings.Contains(got, name+"-counts") || !strings.Contains(got, kept) {
		t.Errorf("the topics beside a running application:\n%s", got)
	}
	var metrics strings.Builder
	if err := app.WriteMetrics(&metrics); err != nil ||
		!strings.Contains(metrics.String(), fmt.Sprintf("\nmoldau_streams_tasks{application=%q} 4\n", name)) {
		t.Errorf("unexpected metrics: %v\n%s", err, metrics.String())
	}
	for args, want := range map[string]string{"": wantTopology, "--dot": wantDOT, "--mermaid": wantMermaid} {
		want = strings.NewReplacer("APP", name, "IN", topic).Replace(want)
		got := s.mustRun("", append([]string{"streams", "topology", name}, strings.Fields(args)...)...)
		if got != want {
			t.Errorf("the topology %s:\n%s", args, got)
		}
	}
	// A reset must fail while the application runs.
	r := s.run("", "streams", "reset", name)
	if r.code != exitFailed || !strings.Contains(r.stderr, "is running (1 member)") {
		t.Errorf("reset while it runs: %d %s%s", r.code, r.stdout, r.stderr)
	}
	stop()
	if err := <-runErr; err != nil {
		t.Fatal(err)
	}
	logged := log.String()
	namesTopic := strings.Contains(logged, "is no longer used") && strings.Contains(logged, "topic="+kept)
	if strings.Count(logged, "level=WARN") != 1 || !namesTopic {
		t.Errorf("want one warning about the unused topic, got:\n%s", logged)
	}

	got := s.mustRun("", "streams", "reset", name, "--force", "--dry-run", "--delete", kept)
	if !strings.Contains(got, "would be removed") || !strings.Contains(got, "nothing was changed") ||
		len(lag().Changelogs) != 3 {
		t.Errorf("dry run:\n%s", got)
	}
	if app, err = streams.New(topology, config); err != nil {
		t.Fatal(err)
	}
	ctx, stop = context.WithCancel(t.Context())
	go func() { runErr <- app.Run(ctx) }()
	for begun := time.Now(); len(app.Metrics()) == 0; {
		if time.Since(begun) > time.Minute {
			t.Fatal("the application did not restart")
		}
	}
	if r := s.run("", "streams", "reset", name, "--force", "--keep", kept); r.code != exitFailed ||
		!strings.Contains(r.stderr, "rejoined") {
		t.Errorf("forced reset while running: %d %s%s", r.code, r.stdout, r.stderr)
	}
	stop()
	if err := <-runErr; err != nil {
		t.Fatal(err)
	}
	// The reset must keep the topics of another application whose ID starts with this one's.
	other, otherChangelog := name+"-too", name+"-too-counts-changelog"
	s.mustRun("", "topic", "create", otherChangelog)
	t.Cleanup(func() { s.deleteTopic(otherChangelog) })
	s.mustRun("", "group", "seek", other, "--to", "start", "--topic", topic)
	s.mustRun("", "streams", "reset", name, "--force", "--to", "+1", "--keep", kept+","+otherChangelog)
	if r := s.run("", "streams", "topology", name); r.code != exitFailed ||
		!strings.Contains(r.stderr, "application "+name) {
		t.Errorf("the topology of an application that does not run: %d %s%s", r.code, r.stdout, r.stderr)
	}
	s.mustRun("", "topic", "delete", kept)
	if l := lag(); l.Records != 2 || len(l.Partitions) != 2 || len(l.Changelogs) != 0 {
		t.Errorf("after the reset: %+v", l)
	}
	s.mustRun("", "topic", "describe", otherChangelog)
	s.mustRun("", "group", "delete", name)
	if r := s.run("", "streams", "lag", name); r.code != exitFailed || !strings.Contains(r.stderr, "does not exist") {
		t.Errorf("lag of a deleted application: %d %s", r.code, r.stderr)
	}
	s.mustRun("", "group", "delete", other)
}

const wantTopology = `sub-topology 0
  reads  IN
  writes APP-counts-repartition
sub-topology 1
  reads  APP-counts-repartition
  store  counts (APP-counts-changelog)
`

const wantDOT = `digraph topology {
  rankdir=LR
  n0 [label="Sub-topology 0" shape=box]
  n1 [label="IN" shape=ellipse]
  n1 -> n0
  n2 [label="APP-counts-repartition" shape=ellipse]
  n0 -> n2
  n3 [label="Sub-topology 1" shape=box]
  n2 -> n3
  n4 [label="counts" shape=cylinder]
  n3 -> n4 [dir=none]
  n5 [label="APP-counts-changelog" shape=ellipse]
  n4 -> n5 [style=dashed]
}
`

const wantMermaid = `flowchart LR
  n0["Sub-topology 0"]
  n1(["IN"])
  n1 --> n0
  n2(["APP-counts-repartition"])
  n0 --> n2
  n3["Sub-topology 1"]
  n2 --> n3
  n4[("counts")]
  n3 --- n4
  n5(["APP-counts-changelog"])
  n4 -.-> n5
`

// Without a committed offset, the lag is the whole partition, whether or not the application is
// running.
func TestLagWithoutCommittedOffsets(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a broker")
	}
	s, input := brokerShell(t)
	name := "application-of-" + input
	repartition := name + "-by-word-repartition"
	t.Cleanup(func() { s.deleteTopic(repartition) })
	for _, topic := range []string{input, repartition} {
		s.mustRun("", "topic", "create", topic, "-p", "2")
		s.mustRun("a\nb\nc\n", "produce", topic, "-p", "1")
	}
	offsets := filepath.Join(t.TempDir(), "offsets.csv")
	if err := os.WriteFile(offsets, []byte(input+",0,0\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.mustRun("", "group", "seek", name, "--file", offsets)
	var l streamsadmin.Lag
	if err := json.Unmarshal([]byte(s.mustRun("", "streams", "lag", name, "-o", "json")), &l); err != nil {
		t.Fatal(err)
	}
	var lags []int64
	for _, p := range l.Partitions {
		if p.Lag == nil || p.LagSeconds == nil {
			t.Fatalf("the lag of %s-%d is not known", p.Topic, p.Partition)
		}
		lags = append(lags, *p.Lag)
	}
	if !slices.Equal(lags, []int64{0, 3, 0, 3}) || l.Records != 6 {
		t.Errorf("lag per partition %v, total %d", lags, l.Records)
	}
	if got := s.mustRun("", "streams", "describe", name); !strings.Contains(got, "6 records\n") {
		t.Errorf("described:\n%s", got)
	}
	s.mustRun("", "group", "delete", name)
}
