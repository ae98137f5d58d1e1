package restproxy

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/client/webhook"
	"github.com/moldau/moldau/internal/config"
)

// receiveWebhook stores any body as the value of one record, byte for byte, so that a consumer can check the
// sender's signature.
func (rq *request) receiveWebhook() error {
	if err := rq.authorizeWrite(); err != nil {
		return err
	}
	shape, err := parseWebhook(rq.query())
	if err != nil {
		return err
	}
	limit := int(rq.proxy.opt.BatchBytesMax(rq.r.PathValue("topic")))
	body, err := rq.readEncodedBody(min(limit, bodyBytesMax))
	if err != nil {
		return err
	}
	if answer := webhook.SlackChallenge(rq.r.Header, body); answer != nil {
		rq.respondWithText(http.StatusOK, answer)
		return nil
	}
	ctx, cancel := context.WithTimeout(rq.ctx, operationTimeout)
	defer cancel()
	source, err := rq.shapeRecord(ctx, shape, body)
	if err != nil {
		return err
	}
	p, err := rq.newProducer(ctx)
	if err != nil {
		return err
	}
	records := []outgoing{p.adopt(source)}
	if err := p.write(ctx, records); err != nil {
		return err
	}
	if failure := records[0].failure; failure != nil {
		return failure
	}
	rq.respond(http.StatusOK, struct {
		Partition int32         `json:"partition"`
		Offset    moldau.Offset `json:"offset"`
	}{records[0].partition, records[0].Offset})
	return nil
}

func (rq *request) allowWebhook() error {
	if err := rq.authorizeWrite(); err != nil {
		return err
	}
	rq.w.Header().Set("Allow", "GET, OPTIONS, POST")
	webhook.AllowCloudEvents(rq.w.Header(), rq.r.Header)
	rq.respond(http.StatusOK, struct{}{})
	return nil
}

func parseWebhook(q *query) (webhook.Shape, error) {
	key, timestamp := q.text("key", ""), q.text("timestamp", "")
	headers := strings.FieldsFunc(q.text("headers", ""), func(r rune) bool { return r == ',' || r == ' ' })
	// Senders add parameters of their own.
	maps.DeleteFunc(q.unread, func(name string, _ []string) bool { return !isNearMiss(name) })
	if err := q.finish(); err != nil {
		return webhook.Shape{}, err
	}
	shape, err := webhook.NewShape(key, timestamp, headers)
	if err != nil {
		return shape, badRequest("%v", err)
	}
	return shape, nil
}

// isNearMiss reports whether a parameter is probably meant to change the record.
func isNearMiss(name string) bool {
	name = strings.NewReplacer("-", "", "_", "", "amp;", "").Replace(strings.ToLower(name))
	meant := []string{"key", "keyfrom", "timestamp", "timestampfrom", "headers", "partition"}
	return slices.ContainsFunc(meant, func(own string) bool { return config.EditDistance(name, own, 2) < 2 })
}

func (rq *request) shapeRecord(ctx context.Context, shape webhook.Shape, body []byte) (r *kgo.Record, err error) {
	if shape.ReadsBody() && len(body) <= webhook.ParsedBytesMax {
		if err := rq.reserveTotal(webhook.ParsedCopies * len(body)); err != nil {
			return nil, err
		}
	}
	err = rq.compute(ctx, func() error {
		r, err = shape.Record(ctx, rq.r.Header, body)
		return explainShapeError(err)
	})
	return r, err
}

func explainShapeError(err error) error {
	switch {
	case errors.Is(err, webhook.ErrTooLarge):
		return errorf(codeTooLarge, "%v", err)
	case err != nil:
		return unprocessable("%v", err)
	}
	return nil
}

// adopt converts a record that needs no encoding, and chooses its partition.
func (p *producer) adopt(source *kgo.Record) (r outgoing) {
	r.Key = source.Key
	r.Value = source.Value
	r.Timestamp = p.now
	if !source.Timestamp.IsZero() {
		r.Timestamp = moldau.Timestamp(source.Timestamp.UnixMilli())
	}
	r.partition = p.partitionOf(r.Key)
	p.bytes += recordOverhead + len(r.Key) + len(r.Value)
	for _, h := range source.Headers {
		r.Headers = append(r.Headers, moldau.Header{Key: []byte(h.Key), Value: h.Value})
		p.bytes += headerOverhead + len(h.Key) + len(h.Value)
	}
	return r
}
