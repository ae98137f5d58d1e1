package admin

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
)

// OperatorWatermark is the last committed watermark of an operator in one task of a Moldau streams
// application.
type OperatorWatermark struct {
	Operator  string     `json:"operator"`
	Partition int32      `json:"partition"` // of the task
	Time      *time.Time `json:"time"`      // nil while it is unknown
	// HeldBy is the partition that the watermark waits for, such as "orders-3". It is empty if all
	// partitions are idle.
	HeldBy string `json:"heldBy,omitempty"`
}

// A task commits two entries for an operator in its offset metadata: the watermark under the operator's
// name, and under a hash of that name the partition that holds it back, as the topic's CRC-32 and the
// partition's number.
const (
	watermarkEntryPrefix = "!"
	heldByEntryFormat    = "?%08x"
)

// describeWatermarks returns the watermarks by operator and partition. It returns none if the offsets
// cannot be read.
func (cl *Client) describeWatermarks(ctx context.Context, a *Application) []OperatorWatermark {
	offsets, _ := cl.kadm.FetchOffsets(ctx, a.Group.Name)
	topics := make(map[uint32]string)
	for _, p := range a.Group.Partitions {
		topics[crc32.ChecksumIEEE([]byte(p.Topic))] = p.Topic
	}
	var all []OperatorWatermark
	offsets.Each(func(o kadm.OffsetResponse) {
		all = append(all, watermarksIn(parseOffsetEntries(o.Metadata), o.Partition, topics)...)
	})
	compare := func(a, b OperatorWatermark) int {
		return cmp.Or(cmp.Compare(a.Operator, b.Operator), cmp.Compare(a.Partition, b.Partition))
	}
	slices.SortFunc(all, compare)
	// A task commits the same entries with each of its inputs.
	return slices.CompactFunc(all, func(a, b OperatorWatermark) bool { return compare(a, b) == 0 })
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
		if at := time.UnixMilli(millis).UTC(); millis >= 0 && at.Year() <= 9999 { // the limit of JSON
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
	const headerBytes = 1 + 8 + 4
	b, err := base64.StdEncoding.DecodeString(metadata)
	if err != nil || len(b) < headerBytes || b[0] != 2 {
		return nil
	}
	entries := make(map[string]int64)
	count := binary.BigEndian.Uint32(b[headerBytes-4:])
	for b = b[headerBytes:]; count > 0 && len(b) >= 4; count-- {
		size := int64(binary.BigEndian.Uint32(b))
		if size > int64(len(b)-4-8) { // an entry is a 4-byte length, the name and an 8-byte value
			break
		}
		entries[string(b[4:4+size])] = int64(binary.BigEndian.Uint64(b[4+size:]))
		b = b[4+size+8:]
	}
	return entries
}
