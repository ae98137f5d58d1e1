package taskrunner

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/moldau/moldau"
)

// The metadata of a committed offset carries the partition time, so that it survives a restart. The
// format is that of Kafka Streams: base64 of a version byte, the time and, in version 2, a map from
// processor names to 64-bit values (S-6). An inputProgress may follow the map. Kafka Streams
// ignores it.
const metadataVersion = 2

// maxMetadataBytes is the size limit before base64 encoding. Brokers accept 4096 characters by
// default.
const maxMetadataBytes = 3072

// metadataBytes returns the size of the metadata for clocks before base64 encoding.
func metadataBytes(clocks map[string]*moldau.Timestamp) int {
	n := 1 + 8 + 4
	for name := range clocks {
		n += entryBytes(name)
	}
	return n
}

func entryBytes(name string) int { return 4 + len(name) + 8 }

// inputProgress is the part of the offset metadata that orders records across tasks.
type inputProgress struct {
	head  moldau.Timestamp // of the oldest decoded record, or maxTimestamp
	floor moldau.Timestamp // see inputPartition.floor
	// scanned is the offset below which no record is older than head, or -1 if that is not known.
	scanned moldau.Offset
	run     runState
	lanes   []moldau.Offset // how far each lane is ahead of the committed offset
}

// noProgress returns the progress of a partition that has none committed.
func noProgress() inputProgress {
	return inputProgress{head: maxTimestamp, floor: moldau.NoTimestamp, scanned: -1, run: runState{end: maxOffset}}
}

func (p inputProgress) equal(other inputProgress) bool {
	return p.head == other.head && p.floor == other.floor && p.scanned == other.scanned && p.run == other.run && slices.Equal(p.lanes, other.lanes)
}

// progressMarker starts an inputProgress, which is a sequence of varints. Its first bytes are not a
// possible length of a name.
const progressMarker = "\xff\xff\xff\xff"

// maxProgressBytes returns the space to reserve for an inputProgress with that many lanes.
func maxProgressBytes(lanes int) int { return len(progressMarker) + 6*binary.MaxVarintLen64 + 5*lanes }

func (p inputProgress) append(b []byte) []byte {
	b = append(b, progressMarker...)
	finished := int64(0)
	if p.run.finished {
		finished = 1
	}
	for _, n := range []int64{int64(p.head), int64(p.floor), int64(p.scanned), p.run.number, int64(p.run.end), finished} {
		b = binary.AppendVarint(b, n)
	}
	for _, n := range p.lanes {
		b = binary.AppendVarint(b, int64(n))
	}
	return b
}

// decodeProgress returns the inputProgress in the metadata s, and whether there is one.
func decodeProgress(s string) (inputProgress, bool) {
	_, b := parseMetadata(s, func(string, moldau.Timestamp) {})
	b, ok := bytes.CutPrefix(b, []byte(progressMarker))
	var numbers []moldau.Offset
	for ok && len(b) > 0 {
		n, size := binary.Varint(b)
		if ok = size > 0; ok {
			numbers, b = append(numbers, moldau.Offset(n)), b[size:]
		}
	}
	if !ok || len(numbers) < 6 {
		return noProgress(), false
	}
	return inputProgress{head: moldau.Timestamp(numbers[0]), floor: moldau.Timestamp(numbers[1]), scanned: numbers[2],
		run: runState{number: int64(numbers[3]), end: numbers[4], finished: numbers[5] == 1}, lanes: numbers[6:]}, true
}

// publish returns the metadata to commit with the partition's position.
func (p *inputPartition) publish(clocks map[string]*moldau.Timestamp) string {
	p.published = p.progress()
	if !p.source.Flow.Ordered && p.split == nil && p.run.number == 0 {
		return encodeMetadata(p.time, clocks, nil)
	}
	return encodeMetadata(p.time, clocks, &p.published)
}

// encodeMetadata returns the offset metadata. progress may be nil.
func encodeMetadata(partitionTime moldau.Timestamp, clocks map[string]*moldau.Timestamp, progress *inputProgress) string {
	b := binary.BigEndian.AppendUint64([]byte{metadataVersion}, uint64(partitionTime))
	if len(clocks) > 0 || progress != nil {
		b = binary.BigEndian.AppendUint32(b, uint32(len(clocks)))
	}
	for _, name := range slices.Sorted(maps.Keys(clocks)) {
		b = append(binary.BigEndian.AppendUint32(b, uint32(len(name))), name...)
		b = binary.BigEndian.AppendUint64(b, uint64(*clocks[name]))
	}
	if progress != nil {
		b = progress.append(b)
	}
	return base64.StdEncoding.EncodeToString(b)
}

// decodeMetadata returns the partition time and calls entry for each map entry. It returns
// NoTimestamp if s is in a foreign format.
func decodeMetadata(s string, entry func(name string, at moldau.Timestamp)) moldau.Timestamp {
	partitionTime, _ := parseMetadata(s, entry)
	return partitionTime
}

// parseMetadata is like decodeMetadata, and also returns the bytes that follow the map.
func parseMetadata(s string, entry func(name string, at moldau.Timestamp)) (_ moldau.Timestamp, rest []byte) {
	b, err := base64.StdEncoding.DecodeString(s)
	if err != nil || len(b) < 9 || b[0] < 1 || b[0] > metadataVersion {
		return moldau.NoTimestamp, nil
	}
	partitionTime := moldau.Timestamp(binary.BigEndian.Uint64(b[1:]))
	for b = b[min(len(b), 9+4):]; len(b) >= 4; {
		size := int64(binary.BigEndian.Uint32(b))
		if size > int64(len(b)-4-8) {
			break
		}
		entry(string(b[4:4+size]), moldau.Timestamp(binary.BigEndian.Uint64(b[4+size:])))
		b = b[4+size+8:]
	}
	return partitionTime, b
}
