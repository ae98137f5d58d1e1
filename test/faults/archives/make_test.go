package archives

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

var (
	makeFlag = flag.String("make", "", "write the archive with this name; 'make archives' sets it")
	jobFlag  = flag.String("job", "", "the program of the directory job (default: build it)")
)

const (
	password = "a-long-password"
	words    = 10 // that the job counts
	products = 4  // that the job joins
	events   = 50 // records for each codec in the tiered topic

	invoicesTable = "CREATE TABLE invoices (id int PRIMARY KEY, cents int);"
	sourceCommand = "pg source office --tables public.invoices --dsn-file"
	streaming     = "streaming changes" // from this line of its log on, the source skips no change
	sinkCommand   = "pg sink reports --topics office.public.invoices,receipts --dsn-file"

	// The name of this table is escaped, which gives the source's position the version 2.
	citiesTable         = "CREATE TABLE städte (id int PRIMARY KEY); INSERT INTO städte VALUES (1);"
	citiesTopic         = "office.public.st_0xc3a4_dte"
	citiesSourceCommand = "pg source office --tables public.invoices,public.städte --dsn-file"

	archiveBytesMax = 400 << 10
)

var codecs = []string{"none", "gzip", "snappy", "lz4", "zstd"}

// TestMakeArchive writes an archive with the program in MOLDAU_TEST_BINARY. It has:
//
//	primary, standby   the log directories of two clusters, after a clean stop
//	power-loss         that of a third, whose latest records are only in its journal
//	bucket             the primary's tiered storage
//	primary-backups, standby-backups
//	state, catalog-state   the state of the job's two applications on disk
//	reports.sql        a dump of the sink's database, with its positions
//	facts.json
func TestMakeArchive(t *testing.T) {
	if *makeFlag == "" {
		t.Skip("only 'make archives' runs it")
	}
	s := site{t, t.TempDir()}
	var f facts
	// Every check unpacks these two directories, so their rings are small.
	subject.WriteTinyJournal(t, s.path("primary"))
	subject.WriteTinyJournal(t, s.path("standby"))
	// The primary gets checkpoints of its metadata, while the standby has only a log.
	primary := s.startWithBucket("primary", "metadata.log.max.snapshot.interval.ms=2000")
	primary.addTopics()
	primary.addSchemas()
	primary.addUsers(&f)
	primary.addGroups()
	primary.addQueue()
	primary.addConnectors(&f)
	primary.runJob("state", 1)
	primary.addPipeAndJoins()
	checkout := primary.client(kgo.TransactionalID("checkout"), kgo.TransactionTimeout(15*time.Minute))
	for _, key := range []string{"first", "aborted", "second"} {
		primary.beginTransaction(checkout, key)
		s.check(checkout.EndTransaction(t.Context(), key != "aborted"))
	}
	subject.AwaitMarkers(t, checkout, "ledger")
	f.Deleted = primary.records("scratch")
	primary.run("topic delete scratch --yes")
	primary.recordFacts(&f)

	standby := s.startStandby("standby", primary.broker.Address)
	standby.run("mirror create prod --topics .* --groups .*")
	standby.await("mirror status prod -o json", `"takenAt"`)
	primary.run("backup create primary-backups")
	primary.beginTransaction(checkout, "open")
	primary.broker.Stop(t)
	standby.run("backup create standby-backups")
	f.Snapshot = standby.snapshot()
	standby.broker.Stop(t)
	f.PowerLoss = s.makePowerLoss()

	encoded, err := json.MarshalIndent(f, "", " ")
	s.check(err)
	s.check(os.WriteFile(s.path(factsFile), encoded, 0o600))
	s.pack(filepath.Join("testdata", *makeFlag+archiveSuffix))
}

func (n node) addTopics() {
	n.run("topic create orders scratch trimmed lines totals windows sessions receipts -p 2")
	n.run("topic create ledger -p 1 -c flush.messages=1")
	n.run("topic create customers -p 1 -c cleanup.policy=compact -c segment.ms=1000 -c min.cleanable.dirty.ratio=0.01")
	n.run("topic create events -p 1 -c remote.storage.enable=true -c local.retention.ms=1000 -c segment.ms=1000")
	n.run("topic alter orders -c moldau.protected=true")
	n.produce("scratch", 20, "k%[1]d|note-%[1]d")
	n.produce("trimmed", 20, "k%[1]d|note-%[1]d")
	n.run("topic trim-prefix trimmed --before 3 --yes")
	for _, codec := range codecs {
		n.produce("events -H codec="+codec+" --compression "+codec, events, codec+"-%[1]d|event-%[1]d")
		n.produce("customers --compression "+codec, 20, "k%d|"+codec)
	}
	n.check(n.client().ProduceSync(n.t.Context(), &kgo.Record{Topic: "customers", Key: []byte("k0")}).FirstErr())
	poll.Every(100*time.Millisecond).For(timeout).Until(n.t, "the events are only in the bucket", func() bool {
		_, err := os.Stat(n.path(fmt.Sprintf("primary/events-0/%020d.log", len(codecs)*events)))
		segments, _ := filepath.Glob(n.path("primary/events-0/*.log"))
		return err == nil && len(segments) == 1
	})
	n.run("topic alter events -c local.retention.ms=" + centuryMs + " -c segment.ms=" + centuryMs)
	n.produce("events", 5, "local-%[1]d|event-%[1]d")
	n.produce("customers", 1, "k1%d|newest")
	poll.Every(100*time.Millisecond).For(timeout).Until(n.t, "the customers are compacted", func() bool {
		return !strings.Contains(n.run("consume customers --until end"), codecs[0])
	})
}

func (n node) addSchemas() {
	money := n.tempFile(`{"type":"record","name":"Money","fields":[{"name":"cents","type":"long"}]}`)
	order := n.tempFile(`{"type":"record","name":"Order","fields":[{"name":"total","type":"Money"}]}`)
	n.run("schema register money --type avro", money)
	n.run("schema register orders-value --type avro --reference Money=money:1", order)
	n.run("schema register payment --type protobuf", n.tempFile(`syntax = "proto3"; message Payment { int64 id = 1; }`))
	n.run("schema register retired --type json", n.tempFile(`{"type":"object"}`))
	n.run("schema delete retired --yes")
	n.produce("orders --value-schema latest", 20, `k%[1]d|{"total":{"cents":%[1]d}}`)
}

func (n node) addUsers(f *facts) {
	n.run("user create alice --password-file", n.tempFile(password))
	n.run("acl create --principal alice --operation read,describe --topic orders")
	n.run("quota set --user alice producer_byte_rate=10MiB")
	n.run("config set broker log.cleaner.threads=2 --yes")
	n.run("client subscribe all --interval 60s")
	n.check(json.Unmarshal([]byte(n.run("token create -o json"+n.as("alice", password))), &f.Token))
}

func (n node) addGroups() {
	n.run("consume orders --group classic --until end")
	member := n.client(kgo.ConsumerGroup("modern"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit(),
		kgo.Balancers(kgo.StickyBalancer()), kgo.ServerSideBalancer())
	n.check(member.CommitRecords(n.t.Context(), member.PollRecords(n.t.Context(), 3).Records()...))
	member.Close()
	var offsets kadm.Offsets
	offsets.Add(kadm.Offset{Topic: "orders", Partition: 1, At: 4, LeaderEpoch: -1, Metadata: "a note"})
	n.check(kadm.NewClient(n.client()).CommitAllOffsets(n.t.Context(), "memberless", offsets))
}

// addQueue leaves email-0 accepted, email-1 as a dead letter, and email-2 waiting.
func (n node) addQueue() {
	n.run("queue create emails -p 1")
	n.produce("emails", 2, "k%[1]d|email-%[1]d")
	n.run("queue work emails --max 2 -- sh -c", "grep -q email-0 || exit 65")
	n.await("queue dead-letters emails", "email-1")
	n.produce("emails", 1, "k2%d|email-2")
}

func (n node) addPipeAndJoins() {
	n.run("topic create signups masked -p 1")
	n.runPipe(1)
	n.run("topic create sales sold labels -p 2")
	n.run("topic create products makers -p 2 -c cleanup.policy=compact -c delete.retention.ms=" + centuryMs)
	n.produce("products", products, "product-%d|maker-0")
	n.runJoins("catalog-state", 1)
}

// addConnectors copies invoices from one database to another. The table receipts has no key, so it shows
// each record that the sink applies twice.
func (n node) addConnectors(f *facts) {
	server := peers.StartPostgres(n.t)
	n.sql(server, "postgres", "CREATE DATABASE office; CREATE DATABASE reports")
	n.sql(server, "office", citiesTable+invoicesTable+"INSERT INTO invoices VALUES (1, 100)")
	n.sql(server, "reports", invoicesTable+"CREATE TABLE receipts (id int)")
	f.Database = n.sql(server, "office", "SELECT system_identifier FROM pg_control_system()")
	n.produce("receipts", 4, `k%[1]d|{"id":%[1]d}`)

	stopSource := n.spawn(streaming, citiesSourceCommand, n.tempFile(server.URL("office")))
	stopSink := n.spawn("" /* logged */, sinkCommand, n.tempFile(server.URL("reports")))
	n.sql(server, "office", "INSERT INTO invoices VALUES (2, 200)")
	n.awaitReports(server, "1|100 2|200 0 1 2 3")
	n.await("consume --until end "+citiesTopic, `"id":1`)
	n.await("consume moldau-pg-source-office.position --key position --latest", `"version":2`)
	stopSource()
	stopSink()
	n.execute(server.Program("pg_dump"), "-f", "reports.sql", server.URL("reports"))
}

func (n node) awaitReports(server *peers.Postgres, want string) {
	n.t.Helper()
	n.eventually("the sink's database", want, func() string {
		rows := n.sql(server, "reports", "SELECT * FROM invoices ORDER BY id; SELECT * FROM receipts ORDER BY id")
		return strings.ReplaceAll(rows, "\n", " ")
	})
}

func (n node) recordFacts(f *facts) {
	f.Records, f.Offsets = map[string][]string{}, map[string][]string{}
	for topic := range strings.FieldsSeq(`orders trimmed ledger customers events emails dlq.emails receipts
		office.public.invoices lines totals shop-totals-changelog masked products sold labels ` + citiesTopic) {
		f.Records[topic] = n.records(topic)
		if len(f.Records[topic]) == 0 {
			n.t.Fatalf("the topic %s is empty", topic)
		}
	}
	for _, group := range []string{"classic", "modern", "memberless"} {
		f.Offsets[group] = n.offsets(group)
	}
	f.Configs = n.configs()
	f.Commands = map[string]any{}
	for _, line := range []string{
		"topic describe orders customers events trimmed", "schema list --all-versions --deleted",
		"user list", "acl list", "quota list", "client subscriptions",
	} {
		f.Commands[line] = n.printed(line)
		dropVolatileKeys(f.Commands[line])
	}
}

// pack writes the site as an archive. A log directory gets the ID of another boot, so that the machine
// that has made the archive treats it as all others do.
func (s site) pack(path string) {
	for _, logDir := range []string{"primary", "standby", powerLossDir} {
		const otherBoot = "version: 0\nboot: 00000000-0000-4000-8000-000000000000\n"
		s.check(os.WriteFile(s.path(logDir+"/moldau.boot"), []byte(otherBoot), 0o600))
	}
	var archive bytes.Buffer
	compressor, err := zstd.NewWriter(&archive, zstd.WithEncoderLevel(zstd.SpeedBestCompression))
	s.check(err)
	w := tar.NewWriter(compressor)
	s.check(errors.Join(w.AddFS(os.DirFS(s.dir)), w.Close(), compressor.Close()))
	if archive.Len() > archiveBytesMax {
		s.t.Fatalf("the archive has %d bytes, more than %d", archive.Len(), archiveBytesMax)
	}
	s.check(os.WriteFile(path, archive.Bytes(), 0o644))
}
