package record

import (
	"bytes"
	"math"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/testkit/race"
)

func lenientPolicy() *Policy {
	return &Policy{TimestampBeforeMaxMs: math.MaxInt64, TimestampAfterMaxMs: 3_600_000, Codecs: new(Codecs)}
}

// A valid batch is accepted in place and without allocations, regardless of its record count.
func TestValidateInPlace(t *testing.T) {
	for _, codec := range allCodecs {
		b := build(t, Compression{Codec: codec}, sample(100)...)
		before := slices.Clone(b)
		p := lenientPolicy()
		got, rejection := Validate(b, testNow, 9, p)
		if rejection != nil {
			t.Fatalf("%v: %v", codec, rejection)
		}
		if &got[0] != &b[0] || !bytes.Equal(b, before) {
			t.Errorf("%v: a good batch was copied or changed", codec)
		}
		if n := testing.AllocsPerRun(100, func() { _, _ = Validate(b, testNow, 9, p) }); n != 0 && !race.IsEnabled() {
			t.Errorf("%v: Validate allocates %v times", codec, n)
		}
	}
}

// Validate corrects a wrong max timestamp, and the CRC, in place. It does not with LogAppendTime.
func TestValidateCorrectsMaxTimestamp(t *testing.T) {
	b := edit(build(t, Compression{}, sample(10)...), put64(maxTimestampAt, 12))
	got, rejection := Validate(b, testNow, 9, lenientPolicy())
	if rejection != nil || got.MaxTimestamp() != testNow+9 || !got.CRCValid() {
		t.Errorf("%v, %v", got, rejection)
	}
	p := lenientPolicy()
	p.LogAppendTime = true
	b = edit(build(t, Compression{}, sample(10)...), put64(maxTimestampAt, 12))
	if got, rejection := Validate(b, testNow, 9, p); rejection != nil || got.MaxTimestamp() != 12 {
		t.Errorf("with log append time: %v, %v", got, rejection)
	}
}

// A count that is too high would consume offsets that no record has.
func TestValidateWrongRecordCount(t *testing.T) {
	b := build(t, Compression{Codec: Zstd}, sample(10)...)
	b = edit(edit(b, put32(countAt, math.MaxInt32)), put32(lastOffsetDeltaAt, math.MaxInt32-1))
	_, rejection := Validate(b, testNow, 9, lenientPolicy())
	if rejection == nil || rejection.Code != errcode.InvalidRecord ||
		!strings.Contains(rejection.Message, "fewer records than") {
		t.Errorf("%v", rejection)
	}
}

func TestValidateFailingRecords(t *testing.T) {
	b := NewBuilder(0)
	for range 5000 {
		b.Add(Record{Timestamp: testNow, Value: []byte("no key")})
	}
	batch, err := b.Build(nil)
	if err != nil {
		t.Fatal(err)
	}
	p := lenientPolicy()
	p.Compacted = true
	_, rejection := Validate(batch, testNow, 9, p)
	if rejection == nil || rejection.Code != errcode.InvalidRecord || len(rejection.Records) != maxRecordErrors ||
		rejection.Records[999].Index != 999 || !strings.HasPrefix(rejection.Message, "5000 of the batch's") {
		t.Errorf("%v with %d records", rejection, len(rejection.Records))
	}
	p.Compacted = false
	p.TimestampAfterMaxMs = -1
	_, rejection = Validate(batch, testNow, 9, p)
	want := "timestamp 1700000000000 (2023-11-14T22:13:20Z) is out of range: it is later than 2023-11-14T22:13:19.999Z, " +
		"the limit that the topic's message.timestamp.after.max.ms sets"
	if rejection == nil || rejection.Code != errcode.InvalidTimestamp || rejection.Records[0].Message != want {
		t.Errorf("%v: %s", rejection, rejection.Records[0].Message)
	}
	p.TimestampBeforeMaxMs, p.TimestampAfterMaxMs = 1000, 0
	_, rejection = Validate(batch, testNow+60_000, 9, p)
	want = "earlier than 2023-11-14T22:14:19Z, the limit that the topic's message.timestamp.before.max.ms sets"
	if rejection == nil || !strings.HasSuffix(rejection.Records[0].Message, want) {
		t.Errorf("a timestamp in the past: %+v", rejection)
	}
}

// An invalid compression level is a server error, not the producer's.
func TestValidateBadLevel(t *testing.T) {
	p := lenientPolicy()
	p.Compression = &Compression{Codec: Gzip, Level: 77}
	_, rejection := Validate(build(t, Compression{}, sample(1)...), testNow, 9, p)
	if rejection == nil || rejection.Code != errcode.UnknownServerError ||
		!strings.Contains(rejection.Message, "level 77") {
		t.Errorf("%v", rejection)
	}
}

// Under any policy, an accepted batch holds the records that were sent, numbered from 0, and passes
// validation again unchanged.
func TestValidateKeepsRecords(t *testing.T) {
	c := new(Codecs)
	rapid.Check(t, func(t *rapid.T) {
		records := arbitraryRecords(t)
		for i := range records { // a compacted topic requires keys
			if records[i].Key == nil {
				records[i].Key = []byte{}
			}
		}
		deltas := rapid.SampledFrom([]string{"in order", "shifted", "backwards"}).Draw(t, "deltas")
		claimed := slices.Clone(records)
		for i := range claimed {
			switch deltas {
			case "shifted":
				claimed[i].Offset += 3
			case "backwards":
				claimed[i].Offset = moldau.Offset(len(claimed) - i)
			}
		}
		codec := rapid.SampledFrom(allCodecs).Draw(t, "codec")
		packed, err := c.Compress(nil, Compression{Codec: codec}, kmsgRecords(claimed))
		if err != nil {
			t.Fatal(err)
		}
		sent := kmsgBatch(codec, len(records), records[0].Timestamp, records[0].Timestamp, packed)
		p := &Policy{
			TimestampBeforeMaxMs: math.MaxInt64,
			TimestampAfterMaxMs:  math.MaxInt64,
			Compacted:            true,
			Codecs:               c,
		}
		if rapid.Bool().Draw(t, "recompress") {
			p.Compression = &Compression{Codec: rapid.SampledFrom(allCodecs).Draw(t, "to")}
			codec = p.Compression.Codec
		}
		b, rejection := Validate(sent, testNow, 9, p)
		invalid := deltas != "in order" && codec != Uncompressed && codec == sent.Codec()
		if invalid != (rejection != nil) {
			t.Fatalf("deltas %s, %v to %v: %v", deltas, sent.Codec(), codec, rejection)
		} else if invalid {
			return
		}
		got, err := collect(b, c)
		if err == nil {
			err = sameRecords(got, records)
		}
		if err != nil || b.Codec() != codec || !b.CRCValid() {
			t.Fatalf("%v: %v", b, err)
		}
		latest := slices.MaxFunc(records, func(a, b Record) int { return int(a.Timestamp - b.Timestamp) }).Timestamp
		if b.MaxTimestamp() != latest {
			t.Fatalf("max timestamp %d, want %d", b.MaxTimestamp(), latest)
		}
		again, rejection := Validate(slices.Clone(b), testNow, 9, p)
		if rejection != nil || !bytes.Equal(again, b) {
			t.Fatalf("the second time: %v, %v, want %v", again, rejection, b)
		}
	})
}

// FuzzValidate checks that Validate never panics on arbitrary input, and that every accepted batch
// is well formed.
func FuzzValidate(f *testing.F) {
	for _, c := range validationCases(f) {
		p := policyOf(f, c.config)
		target := int8(-1)
		if p.Compression != nil {
			target = int8(p.Compression.Codec)
		}
		f.Add(c.records, c.version, p.Compacted, p.LogAppendTime, target, false)
		f.Add(c.records, c.version, true, p.LogAppendTime, target, true)
	}
	c := new(Codecs)
	f.Fuzz(func(t *testing.T, in []byte, version int16, compacted, appendTime bool, target int8, fixCRC bool) {
		in = slices.Clone(in)
		if fixCRC && len(in) >= HeaderLen { // let mutations get past the length and CRC checks
			b := Batch(in)
			put32(lengthAt, int32(len(in)-Overhead))(b)
			b.updateCRC()
		}
		p := &Policy{
			MessageBytesMax:      1 << 20,
			SegmentBytesMax:      1 << 20,
			LogAppendTime:        appendTime,
			Compacted:            compacted,
			TimestampBeforeMaxMs: 1 << 41,
			TimestampAfterMaxMs:  3_600_000,
			RecordBytesMax:       1 << 20,
			Codecs:               c,
		}
		if target >= 0 && Codec(target).Known() {
			p.Compression = &Compression{Codec: Codec(target)}
		}
		b, rejection := Validate(in, testNow, version, p)
		if (b == nil) == (rejection == nil) {
			t.Fatalf("batch %v, rejection %v", b, rejection)
		}
		if rejection != nil {
			if rejection.Message == "" || len(rejection.Records) > maxRecordErrors {
				t.Fatalf("%v with %d records", rejection, len(rejection.Records))
			}
			return
		}
		if got, rest, err := Split(b); err != nil || len(rest) != 0 || len(got) != len(b) {
			t.Fatalf("%v: %d bytes left, %v", got, len(rest), err)
		}
		if !b.CRCValid() || b.BaseOffset() != 0 || b.Count() <= 0 || b.LastOffsetDelta() != b.Count()-1 ||
			b.IsControl() ||
			b.IsLogAppendTime() || (p.Compression != nil && b.Codec() != p.Compression.Codec) {
			t.Fatalf("accepted %v", b)
		}
		records, err := collect(b, c)
		if err != nil || len(records) != int(b.Count()) {
			t.Fatalf("accepted %v: %v", b, err)
		}
		for i, r := range records {
			if int(r.Offset) != i || (compacted && r.Key == nil) ||
				(!appendTime && r.Timestamp > b.MaxTimestamp() && r.Timestamp != -1) {
				t.Fatalf("accepted %v with record %d: %+v", b, i, r)
			}
		}
	})
}

// inspectorFunc adapts a function to Inspector.
type inspectorFunc func(key, value []byte, headers []moldau.Header) string

func (f inspectorFunc) Inspect(key, value []byte, headers []moldau.Header) string {
	return f(key, value, headers)
}

// An Inspector sees whole records, also those that span the chunks of a decompressor.
func TestValidateInspectsWholeRecords(t *testing.T) {
	records := sample(3)
	records[1].Value = append(bytes.Repeat([]byte{'v'}, 300_000), '!')
	records[1].Headers = []moldau.Header{{Key: []byte("h"), Value: []byte("bad")}}
	for _, codec := range allCodecs {
		p := lenientPolicy()
		p.Inspector = inspectorFunc(func(_, value []byte, headers []moldau.Header) string {
			if bytes.Equal(value, records[1].Value) {
				return string(headers[0].Value)
			}
			return ""
		})
		_, rejection := Validate(build(t, Compression{Codec: codec}, records...), testNow, 9, p)
		if rejection == nil || !slices.Equal(rejection.Records, []RecordError{{Index: 1, Message: "bad"}}) {
			t.Errorf("%v: %+v", codec, rejection)
		}
	}
}
