package taskrunner

import (
	"bytes"
	"encoding/binary"
	"iter"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/store"
)

// The metadata of a committed offset carries the partition time, so that it survives a restart. The
// format is that of Kafka Streams: base64 of a version byte, the time and, in version 2, a map from
// processor names to 64-bit values (ST-6). This library keeps other named values in that map too,
// called entries. They all have the type Timestamp, whatever they mean. An inputProgress may follow
// the map, and Kafka Streams ignores it.
const metadataVersion = 2

// The sizes of the fields of the metadata.
const (
	mapOffset   = 1 + 8 // the map follows the version and the partition time
	lengthBytes = 4     // of the number of entries, and of the length of a name
	valueBytes  = 8
)

// entryBytes returns the size of a plain entry. A packed one is smaller.
func entryBytes(name string) int { return lengthBytes + len(name) + valueBytes }

// inputProgress is the part of the offset metadata that orders records across tasks. A task
// downstream of a repartition topic reads it to learn how old a record the upstream task may still
// send, and holds back its own later records until then.
type inputProgress struct {
	// head is the lowest timestamp among the records that the task has read but not yet processed.
	// It is maxTimestamp if there is none.
	head moldau.Timestamp
	// floor estimates the lowest timestamp of the records that the task has not read yet, from the
	// last ones that it has read or from the progress of their writers.
	floor moldau.Timestamp
	// scanned is the offset below which no unprocessed record is older than head, or -1 if that is
	// not known. If it has reached the end of the partition, floor is not needed.
	scanned moldau.Offset
	// run is set while the application processes only the input that existed at its start
	// (App.RunToEnd). It has the number of that run, its end offset, and whether the partition has
	// finished.
	run runState
	// A lane is the sequence of records that one upstream task has written to the partition. The
	// reader merges the lanes by timestamp, so it has a position in each. lanes has those positions
	// minus the committed offset.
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

// maxPartitionBytes returns the space to reserve for the inputProgress and the entries of a partition
// of source that has the given number of lanes.
func maxPartitionBytes(source Source, lanes int) int {
	// Room is kept for entries whose names are as short as that of confirmedTimeEntry:
	//   - Every partition has three: a marker of this library, the topology version, and the sinks
	//     that depend on it.
	//   - A repartition partition may have four that locate the positions of its lanes; see
	//     addLaneEntries. It also has offsetmeta.RepartitionEntry.
	//   - A partition of an input topic has four times for its watermark instead, and two more that
	//     track its idleness; see addClockEntries.
	const smallEntries = 7
	const idlenessEntries = 2
	const laneBytes = 5 // a varint for each element of inputProgress.lanes
	n := len(progressMarker) + progressFields*binary.MaxVarintLen64 + smallEntries*entryBytes(confirmedTimeEntry)
	if source.Internal {
		return n + entryBytes(offsetmeta.RepartitionEntry) + laneBytes*min(lanes, maxInlineLanes)
	}
	// Upstream applications that write an input topic each advance in event time at their own pace,
	// so they get an entry with their time; see fitProducerEntries. Without such writers, two entries
	// about timestamps that leap ahead may use this room.
	n += idlenessEntries * entryBytes(emptySinceEntry)
	if source.Latest {
		n += entryBytes(initialPartitionsEntry)
	}
	if source.Flow.Sort != nil {
		n += entryBytes(bufferedRecordsEntry) + entryBytes(unreadLimitEntry)
	}
	return n + minProducerBytes
}

func (p inputProgress) append(b []byte) []byte {
	b = append(b, progressMarker...)
	for _, n := range []int64{
		int64(p.head), int64(p.floor), int64(p.scanned), p.run.number, int64(p.run.end), int64(p.run.stage),
	} {
		b = binary.AppendVarint(b, swapMaximum(n))
	}
	for _, n := range p.lanes {
		b = binary.AppendVarint(b, swapMaximum(int64(n)))
	}
	return b
}

// swapMaximum exchanges the highest number, which is frequent and takes ten bytes as a varint, with one
// that is rare and takes one byte. It is its own inverse.
func swapMaximum(n int64) int64 {
	const rare = -2
	switch n {
	case math.MaxInt64:
		return rare
	case rare:
		return math.MaxInt64
	}
	return n
}

// parseProgress decodes the bytes that follow the map. It returns noProgress if they have none.
func parseProgress(b []byte) inputProgress {
	b, ok := bytes.CutPrefix(b, []byte(progressMarker))
	var numbers []moldau.Offset
	for ok && len(b) > 0 {
		n, size := binary.Varint(b)
		ok = size > 0
		if ok {
			numbers = append(numbers, moldau.Offset(swapMaximum(n)))
			b = b[size:]
		}
	}
	if !ok || len(numbers) < progressFields {
		return noProgress()
	}
	return inputProgress{
		head:    moldau.Timestamp(numbers[0]),
		floor:   moldau.Timestamp(numbers[1]),
		scanned: numbers[2],
		run:     runState{number: int64(numbers[3]), end: numbers[4], stage: runStage(numbers[5])},
		lanes:   numbers[progressFields:],
	}
}

// entries is the map in the metadata of an offset.
//
// partitionEntryPrefix starts the names of the entries that describe one partition. The others
// describe the task, and are committed with all its inputs. The entries of a partition are valid
// only if offsetmeta.MarkerEntry shows that no tool has moved the offset.
type entries map[string]moldau.Timestamp

// get returns NoTimestamp for a missing entry.
func (e entries) get(name string) moldau.Timestamp {
	if at, ok := e[name]; ok {
		return at
	}
	return moldau.NoTimestamp
}

// setIfKnown adds an entry unless at is NoTimestamp.
func (e entries) setIfKnown(name string, at moldau.Timestamp) {
	if at != moldau.NoTimestamp {
		e[name] = at
	}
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
	time     moldau.Timestamp // the partition time
	entries  entries
	progress inputProgress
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
	decoded.progress = parseProgress(rest)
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

// prepareMetadata returns the metadata to commit with the partition's position. ofTask has the
// entries that describe the task. The progress counts as committed at once, because a failed
// commit discards the task.
func (p *inputPartition) prepareMetadata(ofTask map[string]*moldau.Timestamp) string {
	all := make(entries, len(ofTask)+3) // with room for a few entries of the partition
	all[offsetmeta.MarkerEntry] = 0     // only its presence counts
	// These two tell a downstream application whether the offset belongs to the running topology,
	// and which of its outputs depend on the partition.
	all[offsetmeta.TopologyVersionEntry] = moldau.Timestamp(p.topologyVersion.Encode())
	all[dependentSinksEntry] = p.dependentSinks
	for name, at := range ofTask {
		all[name] = *at
	}
	if p.source.IsTable {
		all[offsetmeta.TableEntry] = 0 // `moldau streams reset` then loads the whole table again
	}
	if p.source.Latest {
		all[initialPartitionsEntry] = moldau.Timestamp(p.initialPartitions)
	}
	if p.source.Internal {
		p.addLaneEntries(all) // the read positions, if they are too many for inputProgress.lanes
		// This lets `moldau streams reset` delete the topic.
		all[offsetmeta.RepartitionEntry] = moldau.Timestamp(offsetmeta.HashTopicName(p.queue.Topic))
	} else {
		// The event time that the partition has reached. All instances combine these times into the
		// topic's watermark, the lowest timestamp that is still expected from it.
		p.addClockEntries(all)
	}
	if p.counts != nil {
		p.counts.addEntries(all)
	}
	p.addSkipEntries(all)
	if p.unread != nil && p.unread.IsActive() {
		all[firstEndEntry] = moldau.Timestamp(p.unread.end)
	}
	if p.tombstones != nil {
		p.tombstones.addEntries(all, p.position)
	}
	if p.sorter != nil {
		all[bufferedRecordsEntry] = moldau.Timestamp(p.sorter.buffer.count)
		all[unreadLimitEntry] = p.sorter.lastTime
	}
	p.committedProgress = p.progress() // kept to tell whether there is anything new to commit
	if metadata := p.encodeWithFields(all); offsetmeta.Fits(metadata) {
		return metadata
	}
	// No room is reserved for the entries of a table, the skips and the results of Store.PurgeEntry, so that
	// they displace no other entry.
	for _, name := range []string{offsetmeta.TableEntry, firstEndEntry, caughtUpEntry, keptUntilEntry, loadEndEntry} {
		delete(all, name)
	}
	for name := range all.selectPrefixes(offsetmeta.SkipPrefix, offsetmeta.SkipRangePrefix, store.PurgeEntryPrefix) {
		delete(all, name)
	}
	return encodeMetadata(p.time, all, p.committedProgress)
}

// encodeMetadata returns the offset metadata.
func encodeMetadata(partitionTime moldau.Timestamp, all entries, progress inputProgress) string {
	b := binary.BigEndian.AppendUint64([]byte{metadataVersion}, uint64(partitionTime))
	b = binary.BigEndian.AppendUint32(b, uint32(len(all)))
	for _, name := range slices.Sorted(maps.Keys(all)) {
		b = append(binary.BigEndian.AppendUint32(b, uint32(len(name))), name...)
		b = binary.BigEndian.AppendUint64(b, uint64(all[name]))
	}
	return offsetmeta.Encode(progress.append(b))
}

// decodeMetadata returns the partition time and calls entry for each map entry. It returns
// NoTimestamp if s is in a foreign format.
func decodeMetadata(s string, entry func(name string, at moldau.Timestamp)) moldau.Timestamp {
	partitionTime, _ := parseMetadata(s, entry)
	return partitionTime
}

// parseMetadata is like decodeMetadata, and also returns the bytes that follow the map.
func parseMetadata(s string, entry func(name string, at moldau.Timestamp)) (_ moldau.Timestamp, rest []byte) {
	b := offsetmeta.Decode(s)
	if b == nil {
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

// selectPrefixes returns a copy of the entries whose names start with one of the prefixes.
func (e entries) selectPrefixes(prefixes ...string) entries {
	selected := make(entries)
	for _, prefix := range prefixes {
		for rest, value := range e.withPrefix(prefix) {
			selected[prefix+rest] = value
		}
	}
	return selected
}
