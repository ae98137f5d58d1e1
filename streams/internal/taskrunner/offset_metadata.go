package taskrunner

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// The metadata of a committed offset carries the partition time, so that it survives a restart. The
// format is that of Kafka Streams: base64 of a version byte, the time and, in version 2, a map from
// processor names to 64-bit values (ST-6). An inputProgress may follow the map. Kafka Streams
// ignores it.
const metadataVersion = 2

// The sizes of the fields of the metadata.
const (
	mapOffset   = 1 + 8 // the map follows the version and the partition time
	lengthBytes = 4     // of the number of entries, and of the length of a name
	valueBytes  = 8
)

// maxMetadataBytes is the size limit before base64 encoding. Brokers accept 4096 characters by
// default.
const maxMetadataBytes = 3072

// metadataBytes returns the size of the metadata for clocks before base64 encoding.
func metadataBytes(clocks map[string]*moldau.Timestamp) int {
	n := mapOffset + lengthBytes
	for name := range clocks {
		n += entryBytes(name)
	}
	return n
}

func entryBytes(name string) int { return lengthBytes + len(name) + valueBytes }

// inputProgress is the part of the offset metadata that orders records across tasks.
type inputProgress struct {
	head  moldau.Timestamp // of the oldest decoded record, or maxTimestamp
	floor moldau.Timestamp // the time from which unread records are expected
	// scanned is the offset below which no record is older than head, or -1 if that is not known.
	scanned moldau.Offset
	run     runState // of a bounded run
	// lanes says how far the reader is ahead of the committed offset in the records of each
	// upstream task.
	lanes []moldau.Offset
}

// noProgress returns the progress of a partition that has none committed.
func noProgress() inputProgress {
	return inputProgress{head: maxTimestamp, floor: moldau.NoTimestamp, scanned: -1, run: runState{end: maxOffset}}
}

func (p inputProgress) equal(other inputProgress) bool {
	return p.head == other.head && p.floor == other.floor && p.scanned == other.scanned && p.run == other.run &&
		slices.Equal(p.lanes, other.lanes)
}

// progressMarker starts an inputProgress, which is a sequence of varints. Its first bytes are not a
// possible length of a name.
const progressMarker = "\xff\xff\xff\xff"

// progressFields is the number of varints of an inputProgress that precede its lanes.
const progressFields = 6

// maxPartitionBytes returns the space to reserve for the inputProgress and the entries of p.
func (p *inputPartition) maxPartitionBytes() int {
	const smallEntries = 5 // those with a name as short as confirmedTimeEntry
	const laneBytes = 5    // a varint with the position of one lane
	n := len(progressMarker) + progressFields*binary.MaxVarintLen64 + smallEntries*entryBytes(confirmedTimeEntry)
	if p.source.Internal {
		return n + laneBytes*min(len(p.lanes), maxInlineLanes)
	}
	return n + maxCommittedProducers*(entryBytes(producerEntryPrefix)+maxUpstreamSinkBytes)
}

func (p inputProgress) append(b []byte) []byte {
	b = append(b, progressMarker...)
	finished := int64(0)
	if p.run.finished {
		finished = 1
	}
	for _, n := range []int64{
		int64(p.head), int64(p.floor), int64(p.scanned), p.run.number, int64(p.run.end), finished,
	} {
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
	return parseProgress(b)
}

// parseProgress is like decodeProgress for the bytes that follow the map.
func parseProgress(b []byte) (inputProgress, bool) {
	b, ok := bytes.CutPrefix(b, []byte(progressMarker))
	var numbers []moldau.Offset
	for ok && len(b) > 0 {
		n, size := binary.Varint(b)
		ok = size > 0
		if ok {
			numbers = append(numbers, moldau.Offset(n))
			b = b[size:]
		}
	}
	if !ok || len(numbers) < progressFields {
		return noProgress(), false
	}
	return inputProgress{
		head:    moldau.Timestamp(numbers[0]),
		floor:   moldau.Timestamp(numbers[1]),
		scanned: numbers[2],
		run:     runState{number: int64(numbers[3]), end: numbers[4], finished: numbers[5] == 1},
		lanes:   numbers[progressFields:],
	}, true
}

// entries is the map in the metadata of an offset.
type entries map[string]moldau.Timestamp

// partitionEntryPrefix starts the names of the entries that describe one partition. The others
// describe the task, and are committed with all its inputs. Earlier versions and Kafka Streams treat
// all entries that way, so these are valid only beside offsetmeta.MarkerEntry.
const partitionEntryPrefix = "~"

// get returns NoTimestamp for a missing entry.
func (e entries) get(name string) moldau.Timestamp {
	if at, ok := e[name]; ok {
		return at
	}
	return moldau.NoTimestamp
}

// withPrefix yields the entries whose names have a prefix, without that prefix.
func (e entries) withPrefix(prefix string) iter.Seq2[string, moldau.Timestamp] {
	return func(yield func(string, moldau.Timestamp) bool) {
		for name, at := range e {
			if rest, ok := strings.CutPrefix(name, prefix); ok && !yield(rest, at) {
				return
			}
		}
	}
}

// committedOffset is a committed offset with its decoded metadata.
type committedOffset struct {
	cluster.Position
	time        moldau.Timestamp // the partition time
	entries     entries
	progress    inputProgress
	hasProgress bool // the metadata includes progress
}

func decodeOffset(o cluster.Offset) committedOffset {
	decoded := committedOffset{Position: o.Position, entries: make(entries)}
	var rest []byte
	decoded.time, rest = parseMetadata(o.Metadata, func(name string, at moldau.Timestamp) {
		decoded.entries[name] = at
	})
	if _, ok := decoded.entries[offsetmeta.MarkerEntry]; !ok {
		maps.DeleteFunc(decoded.entries, func(name string, _ moldau.Timestamp) bool {
			return strings.HasPrefix(name, partitionEntryPrefix)
		})
	}
	decoded.progress, decoded.hasProgress = parseProgress(rest)
	return decoded
}

// decodeOffsets omits the partitions that have no committed offset.
func decodeOffsets(offsets []cluster.Offset) []committedOffset {
	var all []committedOffset
	for _, o := range offsets {
		if o.Offset >= 0 {
			all = append(all, decodeOffset(o))
		}
	}
	return all
}

// publish returns the metadata to commit with the partition's position.
func (p *inputPartition) publish(ofTask map[string]*moldau.Timestamp) string {
	all := make(entries, len(ofTask)+3) // with room for a few entries of the partition
	all[offsetmeta.MarkerEntry] = 0     // only its presence counts
	for name, at := range ofTask {
		all[name] = *at
	}
	if p.source.Internal {
		p.addLaneEntries(all)
	} else {
		p.addClockEntries(all)
	}
	p.published = p.progress()
	return encodeMetadata(p.time, all, p.published)
}

// encodeMetadata returns the offset metadata.
func encodeMetadata(partitionTime moldau.Timestamp, all entries, progress inputProgress) string {
	b := binary.BigEndian.AppendUint64([]byte{metadataVersion}, uint64(partitionTime))
	// The entries of the checkpoint come last and are left out of the count. Kafka Streams
	// therefore does not read them, and does not commit them again with other offsets.
	var counted, uncounted []string
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if strings.HasPrefix(name, offsetmeta.CheckpointPrefix) {
			uncounted = append(uncounted, name)
		} else {
			counted = append(counted, name)
		}
	}
	b = binary.BigEndian.AppendUint32(b, uint32(len(counted)))
	for _, name := range append(counted, uncounted...) {
		b = append(binary.BigEndian.AppendUint32(b, uint32(len(name))), name...)
		b = binary.BigEndian.AppendUint64(b, uint64(all[name]))
	}
	return base64.StdEncoding.EncodeToString(progress.append(b))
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
	if err != nil || len(b) < mapOffset {
		return moldau.NoTimestamp, nil
	}
	if version := b[0]; version < 1 || version > metadataVersion {
		return moldau.NoTimestamp, nil
	}
	partitionTime := moldau.Timestamp(binary.BigEndian.Uint64(b[1:]))
	// The count is skipped: the entries end where no further one fits.
	b = b[min(len(b), mapOffset+lengthBytes):]
	for len(b) >= lengthBytes {
		nameEnd := lengthBytes + int64(binary.BigEndian.Uint32(b))
		if nameEnd+valueBytes > int64(len(b)) {
			break
		}
		entry(string(b[lengthBytes:nameEnd]), moldau.Timestamp(binary.BigEndian.Uint64(b[nameEnd:])))
		b = b[nameEnd+valueBytes:]
	}
	return partitionTime, b
}
