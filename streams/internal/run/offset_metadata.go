package run

import (
	"encoding/base64"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/moldau/moldau"
)

// The note beside a committed offset has the partition's time, so that a restart goes on with it. It is what Kafka Streams writes:
// base64 of a version, the time, and of version 2 a map of notes by processors. (S-6)
const metadataVersion = 2

// maxMetadataBytes is what a note may have before it is base64: brokers take 4096 characters by default.
const maxMetadataBytes = 3072

// metadataBytes is what a note of clocks has, and entryBytes what one of them does.
func metadataBytes(clocks map[string]*moldau.Timestamp) int {
	n := 1 + 8 + 4
	for name := range clocks {
		n += entryBytes(name)
	}
	return n
}

func entryBytes(name string) int { return 4 + len(name) + 8 }

func encodeMetadata(partitionTime moldau.Timestamp, clocks map[string]*moldau.Timestamp) string {
	b := binary.BigEndian.AppendUint64([]byte{metadataVersion}, uint64(partitionTime))
	if len(clocks) > 0 {
		b = binary.BigEndian.AppendUint32(b, uint32(len(clocks)))
	}
	for _, name := range slices.Sorted(maps.Keys(clocks)) {
		b = append(binary.BigEndian.AppendUint32(b, uint32(len(name))), name...)
		b = binary.BigEndian.AppendUint64(b, uint64(*clocks[name]))
	}
	return base64.StdEncoding.EncodeToString(b)
}

// decodeMetadata tells the partition's time, which is unknown where the note is not ours or Java's, and gives entry what else was noted.
func decodeMetadata(s string, entry func(name string, at moldau.Timestamp)) moldau.Timestamp {
	b, err := base64.StdEncoding.DecodeString(s)
	if err != nil || len(b) < 9 || b[0] < 1 || b[0] > metadataVersion {
		return moldau.NoTimestamp
	}
	partitionTime := moldau.Timestamp(binary.BigEndian.Uint64(b[1:]))
	for b = b[min(len(b), 9+4):]; len(b) >= 4; {
		size := int(binary.BigEndian.Uint32(b))
		if b = b[4:]; size < 0 || size > len(b)-8 {
			break
		}
		entry(string(b[:size]), moldau.Timestamp(binary.BigEndian.Uint64(b[size:])))
		b = b[size+8:]
	}
	return partitionTime
}
