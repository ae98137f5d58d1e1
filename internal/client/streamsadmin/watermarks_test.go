package streamsadmin

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"testing"
)

func TestWatermarksInOffsetMetadata(t *testing.T) {
	t.Parallel()
	topic := crc32.ChecksumIEEE([]byte("orders"))
	b := []byte{2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2}
	for name, value := range map[string]uint64{"!count": 60_000, "?85d94462": uint64(topic)<<32 | 3} {
		b = binary.BigEndian.AppendUint32(b, uint32(len(name)))
		b = append(b, name...)
		b = binary.BigEndian.AppendUint64(b, value)
	}
	describe := func(b []byte) string {
		entries := parseOffsetEntries(base64.StdEncoding.EncodeToString(b))
		return fmt.Sprint(watermarksIn(entries, 1, map[uint32]string{topic: "orders"}))
	}
	got, want := describe(b), "[{count 1 1970-01-01 00:01:00 +0000 UTC orders-3 }]"
	if got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	for n := range b {
		if describe(b[:n]) == describe(b) {
			t.Errorf("the first %d bytes are read like all of them", n)
		}
	}
}
