package restproxy

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moldau/moldau/internal/client/admin"
)

// position holds the next offset to read, by partition. Its text is like "0:17,1:4@9f3a61c0", where the
// optional suffix is the tag of the topic.
//
// A position must fit in a URL or a header, so that of many partitions is packed: packedPrefix is followed
// by base64 of one varint for each partition from 0 on, the difference to the previous offset.
type position map[int32]int64

const (
	packedPrefix        = "~"
	packedPartitionsMin = 100
)

// topicTag abbreviates a topic ID. It tells a topic from an earlier one of its name, whose offsets would
// skip records.
func topicTag(id [16]byte) string { return hex.EncodeToString(id[:4]) }

// parsePosition takes the text without the tag.
func parsePosition(text string) (position, error) {
	if packed, ok := strings.CutPrefix(text, packedPrefix); ok {
		return unpackPosition(packed)
	}
	p := position{}
	for entry := range strings.SplitSeq(text, ",") {
		before, after, _ := strings.Cut(entry, ":")
		partition, partitionErr := strconv.ParseUint(before, 10, 31)
		offset, offsetErr := strconv.ParseUint(after, 10, 63) // 31 and 63 bits fit the signed types
		_, isRepeated := p[int32(partition)]
		if partitionErr != nil || offsetErr != nil || isRepeated {
			return nil, unprocessable("the position %.100q is not a list of PARTITION:OFFSET, such as 0:17,1:4", text)
		}
		p[int32(partition)] = int64(offset)
	}
	return p, nil
}

func unpackPosition(text string) (position, error) {
	damaged := unprocessable("the position is not one that a read has returned")
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(b) == 0 {
		return nil, damaged
	}
	p := position{}
	var offset int64
	for len(b) > 0 {
		difference, size := binary.Varint(b)
		offset += difference
		if size <= 0 || offset < 0 {
			return nil, damaged
		}
		p[int32(len(p))] = offset
		b = b[size:]
	}
	return p, nil
}

// pack requires that p has all partitions from 0 to its last.
func (p position) pack() string {
	var b []byte
	var previous int64
	for partition := range int32(len(p)) {
		b = binary.AppendVarint(b, p[partition]-previous)
		previous = p[partition]
	}
	return packedPrefix + base64.RawURLEncoding.EncodeToString(b)
}

// format returns the text of p, followed by the tag of its topic.
func (p position) format(tag string) string {
	partitions := slices.Sorted(maps.Keys(p))
	// Only a position without gaps can be packed, so its last partition must be len(p)-1.
	if len(p) >= packedPartitionsMin && int(partitions[len(p)-1]) == len(p)-1 {
		return p.pack() + "@" + tag
	}
	var entries []string
	for _, partition := range partitions {
		entries = append(entries, fmt.Sprintf("%d:%d", partition, p[partition]))
	}
	return strings.Join(entries, ",") + "@" + tag
}

// offsets returns the position in the form that a commit takes.
func (p position) offsets(topic string) (offsets []groupOffset) {
	for _, partition := range slices.Sorted(maps.Keys(p)) {
		offsets = append(offsets, newGroupOffset(topic, partition, p[partition], "" /* metadata */))
	}
	return offsets
}

// lookup returns nil for a partition without an offset.
func (p position) lookup(partition int32) *int64 {
	if offset, ok := p[partition]; ok {
		return &offset
	}
	return nil
}

// missing returns those of the partitions for which p has no offset.
func (p position) missing(partitions []int32) []int32 {
	return slices.DeleteFunc(slices.Clone(partitions), func(partition int32) bool {
		_, ok := p[partition]
		return ok
	})
}

// locate gives each partition without an offset one: the group's if it has one, or else the result of
// ListOffsets for the timestamp r.from.
func (r *reader) locate(ctx context.Context, t topic, partitions []int32) error {
	if r.group != "" && len(r.position.missing(partitions)) > 0 {
		committed, err := r.rq.client.committedOffsets(ctx, r.group)
		if err != nil {
			return err
		}
		for _, o := range committed {
			partition := int32(*o.Partition)
			isWanted := o.Topic == r.name && slices.Contains(partitions, partition)
			if _, isKnown := r.position[partition]; isWanted && !isKnown {
				r.position[partition] = int64(*o.Offset)
			}
		}
	}
	missing := r.position.missing(partitions)
	if len(missing) == 0 {
		return nil
	}
	// The end is the answer for a time after the last record. It is read first, so that no record that
	// arrives between the two requests is skipped.
	var ends position
	if r.from >= 0 { // a time, and not the earliest or latest offset
		var err error
		if ends, err = r.rq.client.awaitOffsets(ctx, t, missing, admin.TimestampLatest, r.isolation); err != nil {
			return err
		}
	}
	found, err := r.rq.client.awaitOffsets(ctx, t, missing, r.from, r.isolation)
	if err != nil {
		return err
	}
	maps.Copy(r.position, ends)
	maps.Copy(r.position, found)
	if len(r.position.missing(partitions)) > 0 {
		return errorf(codeUnavailable, "the leaders have not reported an offset for all partitions of %s", r.name)
	}
	return nil
}
