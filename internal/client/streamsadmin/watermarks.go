package streamsadmin

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
)

// OperatorWatermark is the last committed watermark of an operator in one task of a Moldau streams
// application. A watermark is the event time up to which the operator's input is taken to be
// complete.
type OperatorWatermark struct {
	Operator  string     `json:"operator"`
	Partition int32      `json:"partition"` // of the task
	Time      *time.Time `json:"time"`      // nil while it is unknown
	// HeldBy is the partition that the watermark waits for, such as "orders-3". It is empty if all
	// partitions are idle.
	HeldBy string `json:"heldBy,omitempty"`
	// Upstream is the ID of the application that HeldBy waits for, if any.
	// It is known only if the caller may describe its group.
	Upstream string `json:"upstream,omitempty"`
}

// A task commits two entries for an operator in its offset metadata: the watermark under the operator's
// name, and under the CRC-32 of that name the partition that holds it back. The upper 32 bits of that
// value are the CRC-32 of the topic, and the lower ones the partition's number.
const (
	watermarkEntryPrefix = "!"
	heldByEntryFormat    = "?%08x"
)

// holdingWriterEntry is in the offset of a partition that waits for an upstream application. Its
// value is the CRC-32 of that application's ID.
const holdingWriterEntry = "~g"

// describeWatermarks returns the watermarks by operator and partition. It returns none if the offsets
// cannot be read.
func describeWatermarks(ctx context.Context, cl *admin.Client, a *Application) []OperatorWatermark {
	offsets, _ := cl.Kadm.FetchOffsets(ctx, a.Group.Name)
	// An entry names a topic only by its CRC-32.
	topics := make(map[uint32]string)
	for _, p := range a.Group.Partitions {
		topics[crc32.ChecksumIEEE([]byte(p.Topic))] = p.Topic
	}
	var all []OperatorWatermark
	writers := make(map[string]uint32) // by partition, as in HeldBy
	offsets.Each(func(o kadm.OffsetResponse) {
		entries := parseOffsetEntries(o.Metadata)
		all = append(all, watermarksIn(entries, o.Partition, topics)...)
		if hash, ok := entries[holdingWriterEntry]; ok {
			writers[fmt.Sprintf("%s-%d", o.Topic, o.Partition)] = uint32(hash)
		}
	})
	var groups map[uint32]string
	if len(writers) > 0 {
		groups = listGroupsByHash(ctx, cl)
	}
	for n, w := range all {
		all[n].Upstream = groups[writers[w.HeldBy]]
	}
	compare := func(a, b OperatorWatermark) int {
		return cmp.Or(cmp.Compare(a.Operator, b.Operator), cmp.Compare(a.Partition, b.Partition))
	}
	slices.SortFunc(all, compare)
	// A task commits the same entries with each of its inputs.
	return slices.CompactFunc(all, func(a, b OperatorWatermark) bool { return compare(a, b) == 0 })
}

// listGroupsByHash returns the names of the groups by CRC-32, as far as they can be listed.
func listGroupsByHash(ctx context.Context, cl *admin.Client) map[uint32]string {
	listed, _ := cl.Kadm.ListGroups(ctx)
	names := make(map[uint32]string, len(listed))
	for name := range listed {
		names[crc32.ChecksumIEEE([]byte(name))] = name
	}
	return names
}

// watermarksIn returns the watermarks among the entries of one offset. topics has the names by CRC-32.
func watermarksIn(entries map[string]int64, partition int32, topics map[uint32]string) []OperatorWatermark {
	var all []OperatorWatermark
	for name, millis := range entries {
		operator, ok := strings.CutPrefix(name, watermarkEntryPrefix)
		if !ok {
			continue
		}
		w := OperatorWatermark{Operator: operator, Partition: partition}
		const lastYearInJSON = 9999
		if at := time.UnixMilli(millis).UTC(); millis >= 0 && at.Year() <= lastYearInJSON {
			w.Time = &at
		}
		heldBy := entries[fmt.Sprintf(heldByEntryFormat, crc32.ChecksumIEEE([]byte(operator)))]
		if topic, ok := topics[uint32(heldBy>>32)]; ok {
			w.HeldBy = fmt.Sprintf("%s-%d", topic, int32(heldBy))
		}
		all = append(all, w)
	}
	return all
}

// parseOffsetEntries returns the map in offset metadata that has the format of Kafka Streams: base64 of
// the version 2, the partition time, a count, and that many names and 64-bit values.
func parseOffsetEntries(metadata string) map[string]int64 {
	const (
		versionWithEntries = 2
		countBytes         = 4
		headerBytes        = 1 + 8 + countBytes
		nameLengthBytes    = 4
		valueBytes         = 8
	)
	b := offsetmeta.Decode(metadata)
	if len(b) < headerBytes || b[0] != versionWithEntries {
		return nil
	}
	entries := make(map[string]int64)
	count := binary.BigEndian.Uint32(b[headerBytes-countBytes:])
	for b = b[headerBytes:]; count > 0 && len(b) >= nameLengthBytes; count-- {
		nameEnd := nameLengthBytes + int64(binary.BigEndian.Uint32(b))
		if nameEnd+valueBytes > int64(len(b)) {
			break
		}
		entries[string(b[nameLengthBytes:nameEnd])] = int64(binary.BigEndian.Uint64(b[nameEnd:]))
		b = b[nameEnd+valueBytes:]
	}
	return entries
}
