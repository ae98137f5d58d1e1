package group

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"unsafe"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/ident"
)

// dropOverdue takes the steps that a broker takes.
func (h *harness) dropOverdue(w commandArgs) string {
	partitions := map[moldau.TopicPartition]bool{}
	h.m.OverduePartitions(h.now, partitions)
	plan := &OverduePlan{LogStarts: map[moldau.TopicPartition]moldau.Offset{}}
	for _, word := range w.positional[1:] {
		tp, start, _ := strings.Cut(word, "=")
		plan.LogStarts[w.partition(tp)] = moldau.Offset(w.number(start))
	}
	evicted := plan.EvictOldest(h.m.OverdueGroups(h.now, plan), int(w.int("limit", OverdueOffsetsMax)))
	h.m.DropOverdue(h.now, 1, plan)
	asked := slices.SortedFunc(maps.Keys(partitions), moldau.TopicPartition.Compare)
	return fmt.Sprintf("asked for %v, evicted %v\n", asked, evicted) + h.wait("1ms")
}

func (h *harness) formatPositions() string {
	words := []string{"positions"}
	for _, p := range h.m.AppendPositions(nil, h.m.IDs()) {
		words = append(words, fmt.Sprintf("%s/%v=%d", p.Group, p.TopicPartition, p.Next))
	}
	return strings.Join(words, " ") + "\n"
}

// The previous release reads the value with kmsg alone.
func TestFirstCountIsATaggedField(t *testing.T) {
	t.Parallel()
	for _, metadataBytes := range []int{0, 126, 127, 20_000} {
		for _, o := range []Offset{{Next: 7}, {Next: 7, topic: ident.TopicID{1}, isOverdue: true}} {
			o.extras = &offsetExtras{metadata: strings.Repeat("m", metadataBytes)}
			key, value := rsm.Encode(&OffsetCommitRecord{ID: "g", Value: o.value(), firstCount: 300})
			want := o.value()
			want.UnknownTags.Set(firstCountTag, []byte{1, 44})
			if !slices.Equal(value, want.AppendTo(nil)) || new(kmsg.OffsetCommitValue).ReadFrom(value) != nil {
				t.Errorf("with %d bytes of metadata, the encoding differs from that of kmsg", metadataBytes)
			}
			decoded, _, err := Decode(key, value)
			if err != nil || !slices.Equal(decoded.AppendValue(nil), value) {
				t.Errorf("decoded %+v, %v", decoded, err)
			}
			if metadataBytes > 200 {
				continue
			}
			for end := 1; end < len(value); end++ {
				if _, count := cutFirstCount(slices.Clone(value[:end])); count != 0 {
					t.Errorf("found a count in the first %d of %d bytes", end, len(value))
				}
			}
		}
	}
}

func TestOffsetStaysSmall(t *testing.T) {
	t.Parallel()
	if size := unsafe.Sizeof(Offset{}); size > 56 {
		t.Errorf("an offset has %d bytes; update the sizing guide", size)
	}
}

// A standby gets the offsets from the snapshot, and cannot tell which partitions were added.
func TestSnapshotHasAddedPartitions(t *testing.T) {
	t.Parallel()
	snapshot := func(commands ...string) []byte {
		h := newHarness(t)
		for _, command := range commands {
			h.run(command)
		}
		return h.m.SnapshotOffsets(func(string) bool { return true })[0].Offsets.Digest()
	}
	grown := snapshot("topic t 1", "commit g - -1 t-0=5", "topic t 2", "list")
	if !slices.Equal(grown, snapshot("topic t 2", "commit g - -1 t-0=5 t-1=0")) {
		t.Error("the snapshot lacks the start of the added partition")
	}
}
