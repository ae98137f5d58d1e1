package logdir

import (
	"errors"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	fsys := memfs.New()
	dir, err := Open(fsys, "/d")
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	filled, err := BeginPopulate(fsys, "/filled", "command")
	if err != nil {
		t.Fatal(err)
	}
	defer filled.Close()
	_, err = dir.BeginBoot("boot", true)
	err = errors.Join(err,
		dir.Claim(*golden.Sample[Identity]()),
		dir.WriteCleanMarker(12),
		dir.WriteHistoryMark(*golden.Sample[HistoryMark]()),
		dir.WriteBrokerEpoch(fsys, 12),
		dir.WriteSyncedTopics(*golden.Sample[map[ident.TopicID]bool]()),
		dir.WriteCheckpoint(RecoveryPoints, *golden.Sample[map[moldau.TopicPartition]moldau.Offset]()),
		dir.WriteMoves(*golden.Sample[[]Move]()),
		dir.AddToManifest(*golden.Sample[map[moldau.TopicPartition]ident.TopicID]()),
		writeSetAsideNote(fsys, "/d", *golden.Sample[SetAsideNote]()),
	)
	if err != nil {
		t.Fatal(err)
	}
	all := golden.Files(t, fsys, "/d")
	if err := MarkJournalOpen(fsys, "/d"); err != nil {
		t.Fatal(err)
	}
	all[metaName+" with an open journal"] = golden.Files(t, fsys, "/d")[metaName]
	all[unfinishedName] = golden.Files(t, fsys, "/filled")[unfinishedName]
	all["name of a set-aside log"] = []byte(setAsideName(*golden.Sample[SetAsideNote](), ident.UUID{1}))
	golden.Check(t, all)
}
