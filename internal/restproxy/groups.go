package restproxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/go-json-experiment/json/jsontext"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/admin"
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

// committedOffsets waits for the offsets of open transactions, as a consumer does.
func (c *client) committedOffsets(ctx context.Context, group string) (offsets []groupOffset, err error) {
	fetched, err := kadm.NewClient(c.kafka).FetchOffsets(kadm.RequireStable(ctx), group)
	if errors.Is(err, kerr.GroupIDNotFound) {
		return nil, nil
	}
	if err = cmp.Or(err, fetched.Error()); err != nil {
		return nil, admin.GroupError(group, err)
	}
	for _, o := range fetched.Sorted() {
		if o.At >= 0 {
			offsets = append(offsets, newGroupOffset(o.Topic, o.Partition, o.At, o.Metadata))
		}
	}
	return offsets, nil
}

func (rq *request) listOffsets() error {
	group := rq.r.PathValue("group")
	if err := rq.authorize(access.Describe, access.Group, group); err != nil {
		return err
	}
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

// commit stores offsets for a group without members. Repeating it does no harm.
func (rq *request) commit() error {
	group := rq.r.PathValue("group")
	if err := cmp.Or(rq.authorize(access.Read, access.Group, group), rq.requireJSON()); err != nil {
		return err
	}
	var body struct {
		Offsets list[groupOffset] `json:"offsets"`
		// These are ignored, so that the response to a read can be posted as it is.
		Records  jsontext.Value `json:"records"`
		Position string         `json:"position"`
	}
	if err := rq.decodeBody(&body); err != nil {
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
	offsets, err := rq.checkOffsets(ctx, body.Offsets)
	if err != nil {
		return err
	}
	results, err := kadm.NewClient(rq.client.kafka).CommitOffsets(ctx, group, offsets)
	if err = cmp.Or(err, results.Error()); err != nil {
		return admin.GroupError(group, err)
	}
	rq.respond(http.StatusOK, map[string]any{"offsets": body.Offsets})
	return nil
}

// checkOffsets finds the mistakes for which a broker would commit only some of the offsets.
func (rq *request) checkOffsets(ctx context.Context, offsets []groupOffset) (checked kadm.Offsets, err error) {
	topics := map[string]topic{}
	for i, o := range offsets {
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
		if _, isRepeated := checked.Lookup(o.Topic, partition); isRepeated {
			return nil, unprocessable("offsets[%d] repeats a partition", i)
		}
		checked.Add(kadm.Offset{
			Topic:       o.Topic,
			Partition:   partition,
			At:          int64(*o.Offset),
			LeaderEpoch: -1,
			Metadata:    o.Metadata,
		})
	}
	return checked, nil
}
