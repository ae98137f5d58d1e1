package journal

import (
	"encoding/binary"
	"os"
	"testing"

	"github.com/moldau/moldau/internal/kit/formatdoc"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/testkit/golden"
)

func sampleFiles() (commit, stateFile []byte) {
	extent := commitlog.Extent{Segment: 40, Position: 100, Batches: []byte("batches")}
	commit = append(appendEntryHeader(make([]byte, commitHeaderLen), testID, extent), extent.Batches...)
	commit = commitHeader{key: 7, sequence: 3}.seal(commit)[:len(commit)]
	return commit, state{key: 7, start: 2, forgotten: map[LogID]uint64{testID: 4}}.encode()
}

func TestEncodings(t *testing.T) {
	commit, stateFile := sampleFiles()
	golden.Check(t, golden.Encodings{RingName: commit, StateName: stateFile, "stamp": encodeStamp(7)[:32]})
}

// TestFormat compares docs/internals/format/journal.md with what the code writes.
func TestFormat(t *testing.T) {
	d := formatdoc.Read(t, os.DirFS("../../../docs/internals/format"), "journal.md")
	commit, stateFile := sampleFiles()
	crc := func(b []byte) int64 { return int64(binary.BigEndian.Uint32(b)) }
	topic := string(testID.Topic[:])
	d["commit"].Expect(t, "a commit", commit, commitHeaderLen, map[string]any{
		"crc": crc(commit), "length": int64(len(commit)), "key": int64(7), "sequence": int64(3),
	}, "crc")
	d["entry"].Expect(t, "an entry", commit[commitHeaderLen:], entryHeaderLen, map[string]any{
		"topic id": topic, "partition": int64(5), "segment": int64(40), "position": int64(100), "length": int64(7),
	})
	d["state"].Expect(t, "the state", stateFile, stateHeaderLen, map[string]any{
		"crc": crc(stateFile), "version": int64(stateVersion), "key": int64(7), "start": int64(2),
	}, "crc")
	d["forgotten log"].Expect(t, "a forgotten log", stateFile[stateHeaderLen:], forgottenLen, map[string]any{
		"topic id": topic, "partition": int64(5), "end": int64(4),
	})
	formatdoc.CheckAllUsed(t, d)
}
