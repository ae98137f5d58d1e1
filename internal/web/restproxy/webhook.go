package restproxy

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/client/recordjson"
)

const (
	// Parsing JSON takes up to parsedCopies times its size, so expressions apply only to a body of up to
	// parsedBytesMax.
	parsedCopies   = 40
	parsedBytesMax = 1 << 20
	// webhookHeadersMax limits the names in the parameter headers.
	webhookHeadersMax = 50
)

// A webhook says how the body and the headers of a request become a record.
type webhook struct {
	extractor *recordjson.Extractor // nil without expressions
	headers   []string
}

// receiveWebhook stores any body as the value of one record, byte for byte, so that a consumer can check the
// sender's signature.
func (rq *request) receiveWebhook() error {
	if err := rq.authorizeWrite(); err != nil {
		return err
	}
	hook, err := parseWebhook(rq.query())
	if err != nil {
		return err
	}
	limit := int(rq.proxy.opt.BatchBytesMax(rq.r.PathValue("topic")))
	body, err := rq.readEncodedBody(min(limit, bodyBytesMax))
	if err != nil {
		return err
	}
	source := &kgo.Record{Topic: rq.r.PathValue("topic"), Value: body, Headers: hook.selectHeaders(rq.r.Header)}
	ctx, cancel := context.WithTimeout(rq.ctx, operationTimeout)
	defer cancel()
	if err := hook.extract(ctx, rq, source); err != nil {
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

func parseWebhook(q *query) (hook webhook, err error) {
	key, timestamp := q.text("key", ""), q.text("timestamp", "")
	for name := range strings.FieldsFuncSeq(q.text("headers", ""), func(r rune) bool { return r == ',' || r == ' ' }) {
		if mayBeCredential(name) {
			q.fail("the header %.100q may hold a credential, so it cannot become part of a record", name)
		}
		hook.headers = append(hook.headers, name)
	}
	if len(hook.headers) > webhookHeadersMax {
		q.fail("the parameter headers has more than %d names", webhookHeadersMax)
	}
	if err := q.finish(); err != nil || key+timestamp == "" {
		return hook, err
	}
	if hook.extractor, err = recordjson.NewExtractor(key, timestamp); err != nil {
		return hook, badRequest("%v", err)
	}
	return hook, nil
}

// mayBeCredential also covers the headers in which senders repeat a shared secret, such as X-Gitlab-Token. A
// signature is none.
func mayBeCredential(header string) bool {
	name := strings.NewReplacer("-", "", "_", "").Replace(strings.ToLower(header))
	words := []string{"auth", "cookie", "token", "secret", "passw", "credential", "jwt"}
	// These name a record, and any other key may be a secret.
	isKnownKey := slices.Contains([]string{"idempotencykey", "eventkey", "partitionkey"}, strings.TrimPrefix(name, "x"))
	if !isKnownKey {
		words = append(words, "key")
	}
	return slices.ContainsFunc(words, func(word string) bool { return strings.Contains(name, word) })
}

// selectHeaders spells the names as the URL does. It adds Content-Encoding, without which nobody could read
// the value.
func (w *webhook) selectHeaders(all http.Header) (selected []kgo.RecordHeader) {
	isAdded := map[string]bool{}
	for _, name := range append(w.headers, "Content-Encoding") {
		if canonical := http.CanonicalHeaderKey(name); !isAdded[canonical] {
			isAdded[canonical] = true
			for _, value := range all[canonical] {
				selected = append(selected, kgo.RecordHeader{Key: name, Value: []byte(value)})
			}
		}
	}
	return selected
}

// extract sets the key and the timestamp of r.
func (w *webhook) extract(ctx context.Context, rq *request, r *kgo.Record) error {
	if w.extractor == nil {
		return nil
	}
	if w.extractor.ReadsValue() {
		if len(r.Value) > parsedBytesMax {
			return errorf(codeTooLarge, "an expression can read a body of at most %d bytes", parsedBytesMax)
		}
		if err := rq.reserveTotal(parsedCopies * len(r.Value)); err != nil {
			return err
		}
	}
	return rq.compute(ctx, func() error {
		err := w.extractor.Extract(ctx, r)
		switch {
		case errors.Is(err, recordjson.ErrNoKey):
			return unprocessable(`%v; to store such a body without a key, add // "" to the expression`, err)
		case err != nil:
			return unprocessable("%v", err)
		case !r.Timestamp.IsZero() && r.Timestamp.UnixMilli() < 0:
			return unprocessable("the timestamp must not be before 1970")
		}
		return nil
	})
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
