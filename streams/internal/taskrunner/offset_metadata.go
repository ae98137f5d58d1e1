package taskrunner

import (
	"encoding/base64"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/moldau/moldau"
)

// The metadata of a committed offset carries the partition time, so that it survives a restart. The
// format is that of Kafka Streams: base64 of a version byte, the time and, in version 2, a map from
// processor names to 64-bit values (S-6).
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

// decodeMetadata returns the partition time and calls entry for each map entry. It returns
// NoTimestamp if s is in a foreign format.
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
