package cluster

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/control/quorum"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// The parts of a MirrorSnapshot in format version 1.
const (
	unnumberedHead = "019b4e00 026d 000001a3185c5000 00 02 0274" // mirror m, not provisional, topic t
	offsetOfA      = "0261 00 0274 00000001 0000000000000005 0278 00"
	offsetOfQueueB = "0262 01 0274 00000000 0000000000000007 01 00"
	unnumberedTail = "01 00"
)

func applyHex(t *testing.T, im *metadata.Image, parts ...string) *metadata.Image {
	t.Helper()
	value, err := hex.DecodeString(strings.ReplaceAll(strings.Join(parts, ""), " ", ""))
	if err != nil {
		t.Fatal(err)
	}
	recs, err := DecodeRecords(quorum.AppendRecord(nil, value))
	if err != nil {
		t.Fatal(err)
	}
	im, _ = im.Apply(im.Offset()+1, 1, recs)
	return im
}

func expectSnapshot(t *testing.T, im *metadata.Image, want string) {
	t.Helper()
	checkpoint := EncodeRecords(im.Records())
	recs, err := DecodeRecords(checkpoint)
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range recs {
		if _, ok := r.(*staterecord.UnnumberedSnapshot); ok {
			t.Errorf("the checkpoint has the older layout, which the previous release cannot read: %+v", r)
		}
	}
	reloaded, _ := metadata.Empty().Apply(im.Offset(), 1, recs)
	for _, im := range []*metadata.Image{im, reloaded} {
		got := fmt.Sprint(*im.MirrorSnapshot("m"))
		for g := range im.GroupSnapshots("m") {
			got += fmt.Sprint(*g)
		}
		if got != want {
			t.Errorf("the snapshot is\n%s, want\n%s", got, want)
		}
	}
}

func TestSnapshotOfFormatVersion1(t *testing.T) {
	const (
		a = `{m a false [t-1: 5 "x"]}`
		b = `{m b true [t-0: 7 ""]}`
	)
	im := applyHex(t, metadata.Empty(), unnumberedHead, "03", offsetOfA, offsetOfQueueB, unnumberedTail)
	expectSnapshot(t, im, "{m 0 1800000000000 false [t] }"+a+b)

	// Each record of that format has all groups.
	im = applyHex(t, im, unnumberedHead, "02", offsetOfQueueB, unnumberedTail)
	expectSnapshot(t, im, "{m 0 1800000000000 false [t] }"+b)

	// One of version 2 keeps them, also if it repeats the number 0 to withdraw the snapshot.
	im = applyHex(t, im, "019b4e00 026d 0000000000000000 000001a3185c5000 01 02 0274 01 00")
	expectSnapshot(t, im, "{m 0 1800000000000 true [t] }"+b)
	if next := im.NextSnapshotNumber("m"); next != 1 {
		t.Errorf("the next snapshot has the number %d", next)
	}
}

func TestSnapshotOfFormatVersion2IsNeverTakenForVersion1(t *testing.T) {
	for _, number := range []int64{0, 1, 1800000000000} {
		for _, takenMs := range []int64{-1, 0, 1800000000000, staterecord.SnapshotTimeEnd - 1} {
			want := &staterecord.MirrorSnapshot{Mirror: "m", Number: number, TakenMs: takenMs}
			got, err := staterecord.Decode(staterecord.Append(nil, want))
			if fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("%v is decoded as %v, %v", want, got, err)
			}
		}
	}
}

// The records of another level may look corrupt.
func TestBackupOfAnotherLevelIsUnsupported(t *testing.T) {
	for level := range int16(wire.MoldauVersionMax + 2) {
		recs := []staterecord.Record{&staterecord.FeatureLevel{Name: wire.MoldauVersionFeature, Level: level}}
		data := EncodeRecords(slices.Values(recs))
		if level <= 1 || (level >= 8 && level <= wire.MoldauVersionMax) {
			if _, err := DecodeImage(data, 0); err != nil {
				t.Errorf("level %d: %v", level, err)
			}
			continue
		}
		_, err := DecodeImage(quorum.AppendRecord(data, []byte{1, 2, 0, 9}), 0)
		if !strings.HasPrefix(fmt.Sprint(err), "unsupported format") {
			t.Errorf("level %d: %v", level, err)
		}
	}
}
