package record

import (
	"bufio"
	"encoding/hex"
	"flag"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/proto/errcode"
)

// kafkaClassPath makes the test record Apache Kafka's results again. The class path must hold
// Kafka's storage and clients jars and their dependencies. The run rewrites
// testdata/kafka-results.txt and the batches written by Java.
//
//	go test ./internal/proto/record -run TestValidateMatchesKafka -record "$(peers classpath)"
var kafkaClassPath = flag.String("record", "",
	"class path of Apache Kafka; if set, record its validation results in testdata")

// differences lists the cases in which the result intentionally differs from Apache Kafka's, with
// the reason.
var differences = map[string]string{
	"maximum length":                    "87 as for any batch that is truncated, where Apache's size overflows: UNKNOWN_SERVER_ERROR",
	"unknown codec 5":                   "87, where Apache fails with UNKNOWN_SERVER_ERROR",
	"unknown codec 7":                   "87, where Apache fails with UNKNOWN_SERVER_ERROR",
	"lz4 garbage":                       "87, where Apache fails with UNKNOWN_SERVER_ERROR",
	"lz4 garbage, compacted":            "87, where Apache fails with UNKNOWN_SERVER_ERROR",
	"zstd garbage, compacted":           "87, where Apache fails with UNKNOWN_SERVER_ERROR",
	"gzip garbage, compacted":           "87, where Apache fails with UNKNOWN_SERVER_ERROR",
	"snappy garbage, compacted":         "87, where Apache fails with UNKNOWN_SERVER_ERROR",
	"lz4 with deltas from 5":            "87, where Apache fails with UNKNOWN_SERVER_ERROR",
	"lz4 with deltas from 5, compacted": "87, where Apache fails with UNKNOWN_SERVER_ERROR",
	"deltas from 5":                     "renumbered, where Apache stores the offsets that the records claim",
	"deltas all 0":                      "renumbered, where Apache stores the offsets that the records claim",
	"log append time from a client":     "32 on every topic (L-6), where Apache clears the bit unless the topic has log append time",
}

type validationCase struct {
	name    string
	version int16
	config  string // topic config as comma-separated key=value pairs
	records []byte
}

// validationCases returns valid and invalid requests that cover each of Apache Kafka's checks.
func validationCases(t testing.TB) []validationCase {
	records := sample(3)
	good := build(t, Compression{}, records...)
	lz4 := build(t, Compression{Codec: LZ4}, records...)
	zstd := build(t, Compression{Codec: Zstd}, records...)
	keyless := slices.Clone(records)
	keyless[1].Key = nil
	late := slices.Clone(records)
	late[0].Timestamp, late[2].Timestamp = testNow+3_600_001, testNow+9_000_000
	both := slices.Clone(keyless)
	both[2].Timestamp = testNow + 9_000_000
	none := slices.Clone(records)
	none[0].Timestamp = -1
	none[1].Timestamp = -1
	none[2].Timestamp = -1
	shift := slices.Clone(records)
	for i := range shift {
		shift[i].Offset += 5
	}
	zero := slices.Clone(records)
	for i := range zero {
		zero[i].Offset = 0
	}
	pack := func(codec Codec, records []Record) Batch {
		packed, err := new(Codecs).Compress(nil, Compression{Codec: codec}, kmsgRecords(records))
		if err != nil {
			t.Fatal(err)
		}
		return kmsgBatch(codec, len(records), testNow, testNow+2, packed)
	}
	producer := func(id int64, epoch uint16, sequence int32) func(Batch) {
		return func(b Batch) {
			put64(producerIDAt, id)(b)
			put16(producerEpochAt, epoch)(b)
			put32(baseSequenceAt, sequence)(b)
		}
	}
	badCRC := func(b Batch) Batch { b = slices.Clone(b); b[len(b)-1] ^= 1; return b }
	plain := func(config string, b []byte) validationCase {
		return validationCase{config: config, version: 9, records: b}
	}
	named := func(name string, c validationCase) validationCase { c.name = name; return c }
	const compact, appendTime = "cleanup.policy=compact", "message.timestamp.type=LogAppendTime"
	const compress = "compression.type="
	return []validationCase{
		named("valid", plain("", good)),
		named("valid lz4", plain("", lz4)),
		named("valid zstd", plain("", zstd)),
		named("valid gzip", plain("", build(t, Compression{Codec: Gzip}, records...))),
		named("valid snappy", plain("", build(t, Compression{Codec: Snappy}, records...))),
		named("zstd in version 6", validationCase{version: 6, records: zstd}),
		named("lz4 in version 3", validationCase{version: 3, records: lz4}),
		named("empty input", plain("", nil)),
		named("11 bytes", plain("", good[:11])),
		named("16 bytes", plain("", good[:16])),
		named("17 bytes", plain("", good[:17])),
		named("header only", plain("", good[:HeaderLen])),
		named("truncated by one byte", plain("", good[:len(good)-1])),
		named("two batches", plain("", slices.Concat(good, good))),
		named("valid batch and a truncated batch", plain("", slices.Concat(good, good[:len(good)-1]))),
		named("valid batch and 5 bytes", plain("", slices.Concat(good, good[:5]))),
		named("valid batch and 12 zero bytes", plain("", slices.Concat(good, make([]byte, 12)))),
		named("valid batch and an invalid magic", plain("", slices.Concat(good, edit(good, func(b Batch) {
			b[magicAt] = 9
		})))),
		named("valid batch and magic 1", plain("", slices.Concat(good, edit(good, func(b Batch) { b[magicAt] = 1 })))),
		named("magic 1", plain("", edit(good, func(b Batch) { b[magicAt] = 1 }))),
		named("magic 0", plain("", edit(good, func(b Batch) { b[magicAt] = 0 }))),
		named("magic 3", plain("", edit(good, func(b Batch) { b[magicAt] = 3 }))),
		named("magic -1", plain("", edit(good, func(b Batch) { b[magicAt] = 255 }))),
		named("length 0", plain("", edit(good, put32(lengthAt, 0)))),
		named("length -1", plain("", edit(good, put32(lengthAt, -1)))),
		named("length 13", plain("", edit(good, put32(lengthAt, 13)))),
		named("length 48", plain("", edit(good[:60], put32(lengthAt, 48)))),
		named("length 49", plain("", edit(good[:61], put32(lengthAt, 49)))),
		named("maximum length", plain("", edit(good, put32(lengthAt, math.MaxInt32)))),
		named("base offset 1", plain("", edit(good, put64(baseOffsetAt, 1)))),
		named("base offset 1 and wrong CRC", plain("", badCRC(edit(good, put64(baseOffsetAt, 1))))),
		named("wrong CRC", plain("", badCRC(good))),
		named("wrong CRC, lz4", plain("", badCRC(lz4))),
		named("wrong CRC and too large", plain("max.message.bytes=100", badCRC(good))),
		named("too large", plain("max.message.bytes=100", good)),
		named("exactly the maximum size", plain("max.message.bytes="+strconv.Itoa(len(good)), good)),
		named("too large once recompressed", plain(compress+"uncompressed,max.message.bytes="+strconv.Itoa(len(build(t,
			Compression{Codec: Gzip}, sample(50)...))),
			build(t, Compression{Codec: Gzip}, sample(50)...))),
		named("too large for a segment", plain("internal.segment.bytes=100", good)),
		named("leader epoch from a client", plain("", edit(good, put32(leaderEpochAt, 17)))),
		named("unknown codec 5", plain("", edit(good, put16(attributesAt, 5)))),
		named("unknown codec 7", plain("", edit(good, put16(attributesAt, 7)))),
		named("last offset delta too low", plain("", edit(good, put32(lastOffsetDeltaAt, 1)))),
		named("last offset delta too high", plain("", edit(good, put32(lastOffsetDeltaAt, 3)))),
		named("last offset delta -1", plain("", edit(good, put32(lastOffsetDeltaAt, -1)))),
		named("maximum last offset delta", plain("", edit(good, put32(lastOffsetDeltaAt, math.MaxInt32)))),
		named("count 0", plain("", edit(good, put32(countAt, 0)))),
		named("count -1", plain("", edit(good, put32(countAt, -1)))),
		named("count and delta too high", plain("", edit(edit(good, put32(countAt, 4)), put32(lastOffsetDeltaAt, 3)))),
		named("count and delta too low", plain("", edit(edit(good, put32(countAt, 2)), put32(lastOffsetDeltaAt, 1)))),
		named("lz4 with a count too high", plain("", edit(edit(lz4, put32(countAt, 4)), put32(lastOffsetDeltaAt, 3)))),
		named("lz4 with a count too high, compacted",
			plain(compact, edit(edit(lz4, put32(countAt, 4)), put32(lastOffsetDeltaAt, 3)))),
		named("lz4 with a count too low, compacted",
			plain(compact, edit(edit(lz4, put32(countAt, 2)), put32(lastOffsetDeltaAt, 1)))),
		named("control batch", plain("", edit(good, put16(attributesAt, controlBit)))),
		named("transaction marker", plain("", BuildMarker(0, testNow, 5, 0, Marker{}))),
		named("idempotent producer", plain("", edit(good, producer(5, 0, 0)))),
		named("producer without sequence", plain("", edit(good, producer(5, 0, -1)))),
		named("sequence without producer", plain("", edit(good, producer(-1, 0, 3)))),
		named("delete horizon from a client", plain("", edit(good, put16(attributesAt, deleteHorizonBit)))),
		named("no timestamps", plain("", build(t, Compression{}, none...))),
		named("no timestamps, log append time", plain(appendTime, build(t, Compression{}, none...))),
		named("future timestamps", plain("", build(t, Compression{}, late...))),
		named("future timestamps, lz4", plain("", build(t, Compression{Codec: LZ4}, late...))),
		named("future timestamps, log append time", plain(appendTime, build(t, Compression{}, late...))),
		named("future timestamps, lz4, log append time", plain(appendTime, build(t, Compression{Codec: LZ4}, late...))),
		named("timestamp at the upper limit", plain("message.timestamp.after.max.ms=2", good)),
		named("timestamp 1 ms above the upper limit", plain("message.timestamp.after.max.ms=1", good)),
		named("timestamp too old", plain("message.timestamp.before.max.ms=1000",
			build(t, Compression{}, Record{Timestamp: testNow - 1000}, Record{Timestamp: testNow - 1001}))),
		named("timestamp too old, zstd", plain("message.timestamp.before.max.ms=1000",
			build(t, Compression{Codec: Zstd}, Record{Timestamp: testNow - 1001}, Record{Timestamp: testNow - 1000}))),
		named("negative timestamp", plain("", build(t, Compression{}, Record{Timestamp: -7}))),
		named("max timestamp too high", plain("", edit(good, put64(maxTimestampAt, 99_000_000_000_000)))),
		named("lz4 with a max timestamp too high", plain("", edit(lz4, put64(maxTimestampAt, 99_000_000_000_000)))),
		named("lz4 with a max timestamp below the base", plain("", edit(lz4, put64(maxTimestampAt, 5)))),
		named("lz4 with a max timestamp too low", plain("", edit(lz4, put64(maxTimestampAt, int64(testNow)+1)))),
		named("log append time from a client", plain("", edit(good, put16(attributesAt, logAppendTimeBit)))),
		named("log append time from a client, log append time",
			plain(appendTime, edit(good, put16(attributesAt, logAppendTimeBit)))),
		named("null key", plain("", build(t, Compression{}, keyless...))),
		named("null key, compacted", plain(compact, build(t, Compression{}, keyless...))),
		named("null key, lz4, compacted", plain(compact, build(t, Compression{Codec: LZ4}, keyless...))),
		named("null key and future timestamp, compacted", plain(compact, build(t, Compression{}, both...))),
		named("empty keys, compacted", plain(compact, build(t, Compression{}, Record{
			Timestamp: testNow,
			Key:       []byte{},
		}))),
		named("deltas from 5", plain("", kmsgBatch(Uncompressed, 3, testNow, testNow+2, kmsgRecords(shift)))),
		named("deltas all 0", plain("", kmsgBatch(Uncompressed, 3, testNow, testNow+2, kmsgRecords(zero)))),
		named("lz4 with deltas from 5", plain("", pack(LZ4, shift))),
		named("lz4 with deltas from 5, compacted", plain(compact, pack(LZ4, shift))),
		named("deltas all 0, to lz4",
			plain(compress+"lz4", kmsgBatch(Uncompressed, 3, testNow, testNow+2, kmsgRecords(zero)))),
		named("to lz4", plain(compress+"lz4", good)),
		named("lz4 to lz4", plain(compress+"lz4", lz4)),
		named("lz4 to zstd", plain(compress+"zstd", lz4)),
		named("zstd to gzip", plain(compress+"gzip", zstd)),
		named("zstd to uncompressed", plain(compress+"uncompressed", zstd)),
		named("producer, lz4 to snappy", plain(compress+"snappy", edit(lz4, producer(5, 1, 0)))),
		named("to lz4, log append time", plain(compress+"lz4,"+appendTime, good)),
		named("lz4 garbage", plain("", kmsgBatch(LZ4, 3, testNow, testNow, []byte("garbage, this is")))),
		named("lz4 garbage, compacted",
			plain(compact, kmsgBatch(LZ4, 3, testNow, testNow, []byte("garbage, this is")))),
		named("zstd garbage, compacted",
			plain(compact, kmsgBatch(Zstd, 3, testNow, testNow, []byte("garbage, this is")))),
		named("gzip garbage, compacted",
			plain(compact, kmsgBatch(Gzip, 3, testNow, testNow, []byte("garbage, this is")))),
		named("snappy garbage, compacted",
			plain(compact, kmsgBatch(Snappy, 3, testNow, testNow, []byte("garbage, this is")))),
		named("record garbage", plain("", kmsgBatch(Uncompressed, 3, testNow, testNow, []byte("garbage, this is")))),
		named("a record of length 0", plain("", kmsgBatch(Uncompressed, 1, testNow, testNow, []byte{0}))),
		named("a record length that is too large",
			plain("", kmsgBatch(Uncompressed, 1, testNow, testNow, []byte{14, 0, 0, 0, 1, 1, 0, 0}))),
		named("a negative header count",
			plain("", kmsgBatch(Uncompressed, 1, testNow, testNow, []byte{12, 0, 0, 0, 1, 1, 1}))),
		named("a value past the end",
			plain("", kmsgBatch(Uncompressed, 1, testNow, testNow, []byte{12, 0, 0, 0, 1, 60, 0}))),
		named("a header without key", plain("", kmsgBatch(Uncompressed, 1, testNow, testNow, []byte{
			16, 0, 0, 0, 1, 1, 2, 1, 1,
		}))),
	}
}

// policyOf returns the policy of a topic with Kafka's defaults and the given overrides.
func policyOf(t testing.TB, config string) *Policy {
	p := &Policy{
		MessageBytesMax:      1048588,
		SegmentBytesMax:      1 << 30,
		TimestampBeforeMaxMs: math.MaxInt64,
		TimestampAfterMaxMs:  3_600_000,
		Codecs:               new(Codecs),
	}
	for pair := range strings.SplitSeq(config, ",") {
		key, value, _ := strings.Cut(pair, "=")
		number, _ := strconv.ParseInt(value, 10, 64)
		switch key {
		case "":
		case "cleanup.policy":
			p.Compacted = value == "compact"
		case "message.timestamp.type":
			p.LogAppendTime = value == "LogAppendTime"
		case "message.timestamp.before.max.ms":
			p.TimestampBeforeMaxMs = number
		case "message.timestamp.after.max.ms":
			p.TimestampAfterMaxMs = number
		case "max.message.bytes":
			p.MessageBytesMax = int(number)
		case "internal.segment.bytes":
			p.SegmentBytesMax = int(number)
		case "compression.type":
			codec, err := ParseCodec(value)
			if err != nil {
				t.Fatal(err)
			}
			p.Compression = &Compression{Codec: codec}
		default:
			t.Fatalf("the test does not know the key %s", key)
		}
	}
	return p
}

// validationResult returns the result of Validate in the format of testdata/kafka-results.txt:
// either the error code and the invalid records, or the batch as a leader with epoch 0 would store
// it at offset 0.
func validationResult(t testing.TB, c validationCase) string {
	p := policyOf(t, c.config)
	b, rejection := Validate(slices.Clone(c.records), testNow, c.version, p)
	if rejection != nil {
		s := fmt.Sprint(int(rejection.Code))
		for _, r := range rejection.Records {
			s += fmt.Sprintf(" %d", r.Index)
		}
		return s
	}
	b.SetBaseOffset(0)
	b.SetLeaderEpoch(0)
	if p.LogAppendTime {
		b.SetLogAppendTime(testNow)
	}
	return describeStored(t, b)
}

// describeStored formats a stored batch: its header without the length and CRC, and its records.
func describeStored(t testing.TB, b Batch) string {
	if !b.CRCValid() {
		t.Errorf("stored %v with a wrong CRC", b)
	}
	plain, err := recompress(b, new(Codecs), Compression{})
	if err != nil {
		return "0 " + hex.EncodeToString(b)
	}
	return fmt.Sprintf("0 %v %d..%d %d %d..%d %d/%d/%d attributes %#x %x",
		b.Codec(), b.BaseOffset(), b.LastOffset(), b.LeaderEpoch(),
		b.BaseTimestamp(), b.MaxTimestamp(), b.ProducerID(), b.ProducerEpoch(), b.BaseSequence(),
		b.attributes(), plain.payload())
}

// Validate matches Apache Kafka in the error code, the invalid records and the stored batch, except
// for the listed differences (L-1 to L-8).
func TestValidateMatchesKafka(t *testing.T) {
	cases := validationCases(t)
	path := filepath.Join("testdata", "kafka-results.txt")
	if *kafkaClassPath != "" {
		recordKafkaResults(t, cases, path)
	}
	recorded := map[string]string{}
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	lines := bufio.NewScanner(file)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		if name, theirs, ok := strings.Cut(lines.Text(), ": "); ok {
			recorded[name] = theirs
		}
	}
	for _, c := range cases {
		theirs, ok := recorded[c.name]
		if !ok {
			t.Errorf("%s: no result of Apache Kafka is recorded", c.name)
			continue
		}
		if code, bytes, ok := strings.Cut(theirs, " stored "); ok {
			raw, err := hex.DecodeString(bytes)
			if err != nil {
				t.Fatal(err)
			}
			theirs = code + strings.TrimPrefix(describeStored(t, raw), "0")
		}
		ours := validationResult(t, c)
		why, differs := differences[c.name]
		switch {
		case ours != theirs && !differs:
			t.Errorf("%s:\n   got %s\nApache %s", c.name, ours, theirs)
		case ours == theirs && differs:
			t.Errorf("%s: listed as a difference (%s), but both return %s", c.name, why, ours)
		}
	}
	if len(recorded) != len(cases) {
		t.Errorf("%d results are recorded for %d cases", len(recorded), len(cases))
	}
}

func recordKafkaResults(t *testing.T, cases []validationCase, path string) {
	var in strings.Builder
	for _, c := range cases {
		fmt.Fprintf(&in, "%s|%d|%s|%x\n", c.name, c.version, c.config, c.records)
	}
	command := exec.Command("java", "-cp", *kafkaClassPath, "KafkaValidator.java", fmt.Sprint(testNow))
	command.Dir = "testdata"
	command.Stdin = strings.NewReader(in.String())
	command.Stderr = os.Stderr
	out, err := command.Output()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, out, 0o644); err != nil {
		t.Fatal(err)
	}
}

// Every rejection has an error code and a well-formed message. The policy is compacted, so that
// keys are checked too.
func TestRejectionsHaveMessages(t *testing.T) {
	for _, c := range validationCases(t) {
		p := policyOf(t, c.config)
		p.Compacted = true
		b, rejection := Validate(slices.Clone(c.records), testNow, c.version, p)
		if (b == nil) == (rejection == nil) {
			t.Errorf("%s: batch %v, rejection %v", c.name, b, rejection)
		}
		if rejection != nil &&
			(rejection.Message == "" || rejection.Code == errcode.None || strings.Contains(rejection.String(), "%!")) {
			t.Errorf("%s: %v", c.name, rejection)
		}
	}
}
