package restproxy

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/core/access"
)

// groupOffset is the next offset that a group reads in a partition.
type groupOffset struct {
	Topic     string     `json:"topic"`
	Partition *jsonInt32 `json:"partition"`
	Offset    *jsonInt64 `json:"offset"`
	Metadata  string     `json:"metadata,omitzero"`
}

func newGroupOffset(topic string, partition int32, offset int64, metadata string) groupOffset {
	return groupOffset{topic, new(jsonInt32(partition)), new(jsonInt64(offset)), metadata}
}

// offsetFetchByName is an OffsetFetch whose response has the names of the topics, and not their IDs.
type offsetFetchByName struct{ *kmsg.OffsetFetchRequest }

// MaxVersion implements kmsg.Request. Version 10 replaces the names with IDs.
func (offsetFetchByName) MaxVersion() int16 { return 9 }

// committedOffsets waits for the offsets of open transactions, as a consumer does.
func (c *client) committedOffsets(ctx context.Context, group string) (offsets []groupOffset, err error) {
	fetched := kmsg.NewOffsetFetchRequestGroup()
	fetched.Group = group
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Groups = []kmsg.OffsetFetchRequestGroup{fetched}
	req.RequireStable = true
	resp, err := askCoordinator(ctx, c, group, offsetFetchByName{req}, offsetFetchFailure)
	if errors.Is(err, kerr.GroupIDNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	for _, t := range resp.Groups[0].Topics {
		for _, p := range t.Partitions {
			metadata := ""
			if p.Metadata != nil {
				metadata = *p.Metadata
			}
			if p.Offset >= 0 { // -1 means that nothing is committed
				offsets = append(offsets, newGroupOffset(t.Topic, p.Partition, p.Offset, metadata))
			}
		}
	}
	slices.SortFunc(offsets, func(a, b groupOffset) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(*a.Partition, *b.Partition))
	})
	return offsets, nil
}

func offsetFetchFailure(resp *kmsg.OffsetFetchResponse) error {
	code := resp.Groups[0].ErrorCode
	for _, t := range resp.Groups[0].Topics {
		for _, p := range t.Partitions {
			code = cmp.Or(code, p.ErrorCode)
		}
	}
	return kerr.ErrorForCode(code)
}

func (rq *request) listOffsets() error {
	group := rq.r.PathValue("group")
	if err := rq.authorize(access.Describe, access.Group, group); err != nil {
		return err
	}
	// This sets rq.client, a Kafka client with the login of the user. No quota applies.
	if err := rq.borrowClient(unmetered); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(rq.ctx, operationTimeout)
	defer cancel()
	committed, err := rq.client.committedOffsets(ctx, group)
	if err != nil {
		return err
	}
	var visible []groupOffset
	for _, o := range committed {
		if rq.may(access.Describe, access.Topic, o.Topic) {
			visible = append(visible, o)
		}
	}
	rq.respond(http.StatusOK, map[string]any{"offsets": visible})
	return nil
}

// commitBytesMax admits any response to a read, which a client may post as it is. A read stops
// adding records once it has pageBytesMax of JSON, so only the last record can take it beyond that.
// That record takes up to six bytes of JSON for each of its bytes, and the seventh part covers
// pageBytesMax.
const commitBytesMax = 7 * admin.RecordBytesMax

// commitRequest has all members of the response to a read, so that this can be posted as it is.
type commitRequest struct {
	Offsets  list[groupOffset] `json:"offsets"`
	Position string            `json:"position"` // only the part after @ is read, which identifies the topic
	Records  jsontext.Value    `json:"records"`  // ignored
}

func (rq *request) readCommitRequest() (req commitRequest, err error) {
	body, err := rq.readBodyUpTo(commitBytesMax)
	if err != nil {
		return req, err
	}
	err = rq.compute(rq.ctx, func() error {
		start, end := findRecords(body)
		kept := len(body) - (end - start)
		if kept > bodyBytesMax {
			return errorf(codeTooLarge, "the body exceeds %d bytes without its records", bodyBytesMax)
		}
		// The records are replaced with a placeholder, because strict decoding could reject them.
		if start < end {
			body = slices.Concat(body[:start], []byte("0"), body[end:])
		}
		// The request reserves memory for the text and for the copies that decoding makes.
		if err := rq.reserveTotal(bodyCopies * kept); err != nil {
			return err
		}
		return unmarshal(body, &req)
	})
	return req, err
}

// findRecords locates the value of the member "records", or returns an empty range. Producers have chosen
// that JSON, so it can have repeated names and lone surrogates.
func findRecords(body []byte) (start, end int) {
	d := newSplitter(bytes.NewBuffer(body)) // a decoder that tolerates both
	if token, err := d.ReadToken(); err != nil || token.Kind() != '{' {
		return 0, 0
	}
	for {
		name, err := d.ReadValue()
		if err != nil {
			return 0, 0
		}
		isRecords := string(name) == `"records"`
		value, err := d.ReadValue()
		if err != nil {
			return 0, 0
		}
		if isRecords {
			end = int(d.InputOffset())
			return end - len(value), end
		}
	}
}

// commit stores offsets for a group without members. Repeating it does no harm.
func (rq *request) commit() error {
	group := rq.r.PathValue("group")
	if err := cmp.Or(rq.authorize(access.Read, access.Group, group), rq.requireJSON()); err != nil {
		return err
	}
	body, err := rq.readCommitRequest()
	if err != nil {
		return err
	}
	if len(body.Offsets) == 0 {
		return badRequest("the body must have a list of offsets that is not empty")
	}
	if err := rq.borrowClient(unmetered); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(rq.ctx, operationTimeout)
	defer cancel()
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group = group
	req.Topics, err = rq.checkOffsets(ctx, body)
	if err != nil {
		return err
	}
	if _, err := askCoordinator(ctx, rq.client, group, req, offsetCommitFailure); err != nil {
		return err
	}
	rq.respond(http.StatusOK, map[string]any{"offsets": body.Offsets})
	return nil
}

func offsetCommitFailure(resp *kmsg.OffsetCommitResponse) error {
	var code int16
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			code = cmp.Or(code, p.ErrorCode)
		}
	}
	return kerr.ErrorForCode(code)
}

// checkOffsets finds the mistakes for which a broker would commit only some of the offsets, or those
// of an earlier topic.
func (rq *request) checkOffsets(ctx context.Context, req commitRequest) (_ []kmsg.OffsetCommitRequestTopic, err error) {
	checked := map[string]kmsg.OffsetCommitRequestTopic{}
	seen := map[moldau.TopicPartition]bool{}
	topics := map[string]topic{}
	// The tag abbreviates the ID of the topic that was read. Without one there is nothing to check.
	_, tag, _ := strings.Cut(req.Position, "@")
	isTagCurrent := tag == ""
	for i, o := range req.Offsets {
		if o.Topic == "" || o.Partition == nil || o.Offset == nil || *o.Offset < 0 {
			return nil, badRequest("offsets[%d] needs a topic, a partition and an offset that is not negative", i)
		}
		partition := int32(*o.Partition)
		if _, isKnown := topics[o.Topic]; !isKnown {
			if err := rq.authorize(access.Read, access.Topic, o.Topic); err != nil {
				return nil, err
			}
			if topics[o.Topic], err = rq.client.findTopic(ctx, o.Topic, false /* mayCreate */); err != nil {
				return nil, err
			}
		}
		if err := topics[o.Topic].checkPartition(partition); err != nil {
			return nil, within(fmt.Sprintf("offsets[%d]", i), err)
		}
		isTagCurrent = isTagCurrent || tag == topicTag(topics[o.Topic].id)
		key := moldau.TopicPartition{Topic: o.Topic, Partition: partition}
		if seen[key] {
			return nil, unprocessable("offsets[%d] repeats a partition", i)
		}
		seen[key] = true
		committed := kmsg.OffsetCommitRequestTopicPartition{
			Partition:   partition,
			Offset:      int64(*o.Offset),
			LeaderEpoch: -1, // unknown
			Metadata:    &o.Metadata,
		}
		checked[o.Topic] = kmsg.OffsetCommitRequestTopic{
			Topic:      o.Topic,
			TopicID:    topics[o.Topic].id,
			Partitions: append(checked[o.Topic].Partitions, committed),
		}
	}
	if !isTagCurrent {
		return nil, errorf(codeOutOfRange, "the position is that of another topic, or the topic was deleted and "+
			"created again; nothing was committed")
	}
	return slices.Collect(maps.Values(checked)), nil
}
