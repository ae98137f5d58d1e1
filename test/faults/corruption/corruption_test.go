// Package corruption corrupts the files of a killed broker and follows the operator's path from
// there: what the broker serves and logs, what "moldau log verify" finds, and what "moldau log
// repair" recovers.
package corruption

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/onebatch"
	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

func TestMain(m *testing.M) { os.Exit(subject.Main(m)) }

// batches is the number of ten-record batches that a test writes.
const batches = 6

func newClient(t *testing.T, address string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	c, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(address), kgo.ProducerBatchCompression(kgo.NoCompression()),
	}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// writeBatches appends the batches numbered from up to, but excluding, to. Each has ten records
// whose values start with "batch/record".
func writeBatches(t *testing.T, address, topic string, from, to int) {
	t.Helper()
	c := newClient(t, address, onebatch.Options()...)
	defer c.Close()
	for i := from; i < to; i++ {
		var records []*kgo.Record
		for j := range 10 {
			records = append(records, &kgo.Record{
				Topic: topic,
				Key:   []byte("k"),
				Value: fmt.Appendf(nil, "%d/%d %s", i, j, strings.Repeat("x", 200)),
			})
		}
		if err := onebatch.Produce(t.Context(), c, records...); err != nil {
			t.Fatal(err)
		}
	}
}

// readBatches consumes n records from the start, stopping at the first error, and returns the
// numbers of the batches that it saw.
func readBatches(t *testing.T, address, topic string, n int) (got []int, err error) {
	t.Helper()
	c := newClient(t, address,
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AtStart()}}),
		kgo.KeepRetryableFetchErrors())
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for records := 0; records < n; {
		fetches := c.PollFetches(ctx)
		fetches.EachRecord(func(r *kgo.Record) {
			batch, record := 0, 0
			if _, err := fmt.Sscanf(string(r.Value), "%d/%d", &batch, &record); err == nil && record == 0 {
				got = append(got, batch)
			}
			records++
		})
		if err := fetches.Err(); err != nil {
			return got, err
		}
	}
	return got, nil
}

// flipBit flips a bit in the byte at position at within batch n of a segment.
func flipBit(t *testing.T, file string, n, at int) {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	pos := 0
	for range n {
		pos += 12 + int(binary.BigEndian.Uint32(b[pos+8:]))
	}
	b[pos+at] ^= 0x20
	if err := os.WriteFile(file, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

// TestCorruptionAfterKill corrupts a batch above the recovery point of a killed broker. The
// subtests corrupt its records, length, base offset, leader epoch and magic byte.
func TestCorruptionAfterKill(t *testing.T) {
	if testing.Short() {
		t.Skip("starts brokers and kills them")
	}
	for name, at := range map[string]int{"records": 100, "size": 9, "offset": 5, "epoch": 13, "magic": 16} {
		t.Run(name, func(t *testing.T) {
			b := subject.Start(t, t.TempDir())
			topic := subject.CreateTopic(t, b.Address, 1)
			writeBatches(t, b.Address, topic, 0, batches)
			b.Kill()
			dir := filepath.Join(b.Dir, topic+"-0")
			segment := filepath.Join(dir, "00000000000000000000.log")
			flipBit(t, segment, 3, at)
			corrupted, err := os.ReadFile(segment)
			if err != nil {
				t.Fatal(err)
			}
			b.Restart(t)
			got, err := readBatches(t, b.Address, topic, 10*batches)
			if len(got) < 3 || !slices.Equal(got[:3], []int{0, 1, 2}) || !errors.Is(err, kerr.KafkaStorageError) {
				t.Errorf("the corrupt log serves batches %v, then %v", got, err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			err = newClient(t, b.Address, kgo.RecordRetries(1), kgo.DisableIdempotentWrite()).ProduceSync(ctx,
				&kgo.Record{Topic: topic, Value: []byte("x")}).FirstErr()
			if !errors.Is(err, kerr.KafkaStorageError) && !errors.Is(err, kgo.ErrRecordRetries) {
				t.Errorf("produce returned %v, want a storage error", err)
			}
			out := b.Output()
			if !strings.Contains(out, "log is corrupt") || !strings.Contains(out, "moldau log repair "+dir) {
				t.Errorf("the broker log does not report the corruption:\n%s", out)
			}
			_, errs, code := subject.RunCommand(t, "log", "repair", b.Dir, "--skip-corrupt", "--apply")
			if code != 1 || !strings.Contains(errs, "stop the broker") {
				t.Errorf("repair while the broker is running: exit code %d, %s", code, errs)
			}
			b.Stop(t)
			if now, _ := os.ReadFile(segment); !bytes.Equal(now, corrupted) {
				t.Fatal("the broker modified the corrupt file")
			}
			if out, _, code := subject.RunCommand(t, "log", "verify", b.Dir); code != 1 ||
				!strings.Contains(out, "cannot be read") {
				t.Errorf("verify: exit code %d\n%s", code, out)
			}
			if out, errs, code := subject.RunCommand(t, "log", "repair", dir, "--skip-corrupt", "--apply"); code != 0 {
				t.Fatalf("repair: exit code %d\n%s%s", code, out, errs)
			}
			if out, _, code := subject.RunCommand(t, "log", "verify", b.Dir); code != 0 {
				t.Errorf("verify after the repair: exit code %d\n%s", code, out)
			}
			b.Restart(t)
			writeBatches(t, b.Address, topic, batches, batches+1)
			if got, err := readBatches(t, b.Address, topic, 10*batches); err != nil ||
				!slices.Equal(got, []int{0, 1, 2, 4, 5, 6}) {
				t.Errorf("after the repair the broker serves batches %v, %v", got, err)
			}
			b.Stop(t)
			if out := checkWithDumpLog(t, segment,
				batches+1); !strings.Contains(out, "baseOffset: 30 lastOffset: 39 count: 0") {
				t.Errorf("kafka-dump-log does not show an empty batch in place of the corrupt one:\n%s", out)
			}
		})
	}
}

// checkWithDumpLog checks a repaired or truncated segment and its indexes with kafka-dump-log, and
// returns the tool's output.
func checkWithDumpLog(t *testing.T, segment string, batches int) string {
	t.Helper()
	stem := strings.TrimSuffix(segment, "log")
	out := peers.RunTool(t, "kafka-dump-log", "--deep-iteration", "--files", segment+","+stem+"index,"+stem+"timeindex")
	if strings.Count(out, "isvalid: true") != batches || strings.Contains(out, "ismatch") ||
		strings.Contains(out, "Found ") {
		t.Errorf("unexpected kafka-dump-log output:\n%s", out)
	}
	return out
}

// TestTornTailAfterKill truncates the last batch, as a kill may do. A torn tail is not corruption,
// and only that batch is lost.
func TestTornTailAfterKill(t *testing.T) {
	if testing.Short() {
		t.Skip("starts brokers and kills them")
	}
	b := subject.Start(t, t.TempDir())
	topic := subject.CreateTopic(t, b.Address, 1)
	writeBatches(t, b.Address, topic, 0, batches)
	b.Kill()
	segment := filepath.Join(b.Dir, topic+"-0", "00000000000000000000.log")
	info, err := os.Stat(segment)
	if err == nil {
		err = os.Truncate(segment, info.Size()-7)
	}
	if err != nil {
		t.Fatal(err)
	}
	if out, _, code := subject.RunCommand(t, "log", "verify", b.Dir); code != 0 || !strings.Contains(out, "benign") {
		t.Errorf("verify: exit code %d\n%s", code, out)
	}
	b.Restart(t)
	writeBatches(t, b.Address, topic, batches, batches+1)
	if got, err := readBatches(t, b.Address, topic, 10*batches); err != nil ||
		!slices.Equal(got, []int{0, 1, 2, 3, 4, 6}) {
		t.Errorf("the broker serves batches %v, %v", got, err)
	}
	b.Stop(t)
	checkWithDumpLog(t, segment, batches)
}

// TestMetadataCorruptionAfterKill corrupts an entry in the middle of the metadata log. The broker
// must not start until the file is restored.
func TestMetadataCorruptionAfterKill(t *testing.T) {
	if testing.Short() {
		t.Skip("starts brokers and kills them")
	}
	b := subject.Start(t, t.TempDir())
	for range 3 {
		subject.CreateTopic(t, b.Address, 1)
	}
	b.Kill()
	log := filepath.Join(b.Dir, "moldau-metadata", "00000000000000000000.log")
	flipBit(t, log, 3, 9) // the length field
	_, errs, code := subject.RunCommand(t, "serve", "--set", "log.dirs="+b.Dir, "--set",
		"listeners=PLAINTEXT://127.0.0.1:0", "--set", "moldau.http.listener=")
	if code != 1 || !strings.Contains(errs, log) || !strings.Contains(errs, "may be committed") {
		t.Errorf("serve: exit code %d\n%s", code, errs)
	}
	if out, _, code := subject.RunCommand(t, "log", "verify", b.Dir); code != 1 ||
		!strings.Contains(out, "moldau-metadata") {
		t.Errorf("verify: exit code %d\n%s", code, out)
	}
	flipBit(t, log, 3, 9)
	if out, _, code := subject.RunCommand(t, "log", "verify", b.Dir); code != 0 {
		t.Errorf("verify of the restored file: exit code %d\n%s", code, out)
	}
	b.Restart(t)
}

// TestApacheDirectory runs the log tools on a directory written by Apache Kafka. Verify must pass,
// dump must show every record, and repair must decline to modify it.
func TestApacheDirectory(t *testing.T) {
	if testing.Short() {
		t.Skip("starts Apache Kafka")
	}
	k := peers.Start(t, t.TempDir())
	topic := subject.CreateTopic(t, k.Address, 1, "segment.bytes=1048576")
	writeBatches(t, k.Address, topic, 0, 600) // about 1.3 MB: two segments
	k.Stop()
	out, errs, code := subject.RunCommand(t, "log", "verify", k.DataDir)
	if code != 0 || !strings.Contains(out, "formatted by Apache Kafka") {
		t.Errorf("verify: exit code %d\n%s%s", code, out, errs)
	}
	out, errs, code = subject.RunCommand(t, "log", "dump", filepath.Join(k.DataDir, topic+"-0"),
		"--records", "-o", "json")
	if code != 0 {
		t.Fatalf("dump: exit code %d %s", code, errs)
	}
	records := 0
	segments := 0
	entries := 0
	for line := range strings.Lines(out) {
		var it struct {
			Kind       string
			Value      string
			Offset     *int64
			Position   *int64
			Corruption string
		}
		if err := json.Unmarshal([]byte(line), &it); err != nil || it.Corruption != "" {
			t.Fatalf("%v: %s", err, line)
		}
		switch {
		case it.Kind == "segment":
			segments++
		case it.Value != "" && it.Offset != nil:
			if *it.Offset != int64(records) ||
				!strings.HasPrefix(it.Value, fmt.Sprintf("%d/%d ", records/10, records%10)) {
				t.Fatalf("record %d: %s", records, line)
			}
			records++
		case it.Position != nil:
			entries++
		}
	}
	if records != 6000 || segments != 2 || entries < 100 {
		t.Errorf("%d records, %d segments, %d index entries", records, segments, entries)
	}
	if _, errs, code := subject.RunCommand(t, "log", "repair", k.DataDir, "--truncate", "--apply"); code != 1 ||
		!strings.Contains(errs, "formatted by Apache Kafka") {
		t.Errorf("repair: exit code %d %s", code, errs)
	}
}
