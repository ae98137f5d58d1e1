package hook

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/webhook"
)

type outcome int

const (
	stored     outcome = iota
	handshake          // the sender has tested the URL
	unsigned           // nothing suggests that it comes from the sender
	refused            // the signature is wrong or expired
	unreadable         // the body is too large or incomplete, so its signature is unknown
	invalid            // it is signed, but cannot become a record
	failed             // the brokers have not acknowledged it
)

var outcomes = [...]struct {
	label  string
	status int
}{
	stored:     {"stored", http.StatusOK},
	handshake:  {"handshake", http.StatusOK},
	unsigned:   {"unsigned", http.StatusUnauthorized},
	refused:    {"refused", http.StatusUnauthorized},
	unreadable: {"unreadable", http.StatusBadRequest},
	invalid:    {"invalid", http.StatusUnprocessableEntity},
	failed:     {"failed", http.StatusServiceUnavailable},
}

var (
	errUnavailable = errors.New("the hook is not connected to the brokers")
	errBusy        = errors.New("too many requests are waiting to be stored")
	errTooLarge    = errors.New("the body is too large")
)

const (
	// requestOverheadBytes is about the memory of a request without its body.
	requestOverheadBytes = 2 * headerBytesMax
	producerPollInterval = 20 * time.Millisecond
)

// ServeHTTP implements http.Handler. The body of a success is empty, because Slack would show it to a user.
func (h *Hook) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	o, err := h.receive(w, r)
	h.counts[o].Add(1)
	if err == nil {
		return
	}
	h.logged[o].Do(func() {
		h.runner.Log.Warn("a request was not stored; at most one like it is logged each minute",
			"outcome", outcomes[o].label, "cause", err, "client", r.RemoteAddr)
	})
	status, text := outcomes[o].status, err.Error()
	switch {
	case o == failed: // the cause would tell strangers about the cluster
		w.Header().Set("Retry-After", "5")
		text = "the request may not have been stored; repeat it"
	case o == unreadable && !errors.Is(err, errTooLarge): // the cause may name internal addresses
		text = "the body is incomplete"
	case errors.Is(err, errTooLarge), errors.Is(err, webhook.ErrTooLarge):
		status = http.StatusRequestEntityTooLarge
	}
	http.Error(w, text, status)
}

// receive parses nothing of the body before it has verified the signature.
func (h *Hook) receive(w http.ResponseWriter, r *http.Request) (_ outcome, err error) {
	sender := h.options.Sender
	isSigned := sender.Scheme != webhook.Unsigned
	var claim webhook.Claim
	if isSigned {
		claim, err = sender.ReadClaim(r.Header, time.Now())
	}
	switch {
	case errors.Is(err, webhook.ErrUnsigned):
		return unsigned, err
	case err != nil:
		return refused, err
	}
	limit := bodyBytesMax
	if p := h.producer.Load(); p != nil {
		limit = min(p.batchBytesMax, limit)
	}
	body, err := readBody(w, r, limit)
	if err != nil {
		return unreadable, err
	}
	if isSigned {
		if err := claim.Verify(*h.keys.Load(), body); err != nil {
			return refused, err
		}
	}
	if answer := sender.Handshake(r.Header, body); answer != nil {
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write(answer) // an error means that the sender has gone
		return handshake, nil
	}
	return h.store(r.Header, body)
}

// store bounds its own memory and time, because a request goes on after its connection has been closed. It does not
// use the request's context, which ends at the start of a shutdown.
func (h *Hook) store(header http.Header, body []byte) (outcome, error) {
	size := int64(cap(body) + requestOverheadBytes)
	waiting := h.waitingBytes.Add(size)
	defer h.waitingBytes.Add(-size)
	if waiting > bufferedBytesMax {
		return failed, errBusy
	}
	timeout := time.NewTimer(storeTimeout)
	defer timeout.Stop()
	select {
	case h.parsers <- struct{}{}:
	case <-timeout.C:
		return failed, errBusy
	}
	record, err := h.shape(header, body)
	if err != nil {
		return invalid, err
	}
	p := h.awaitProducer(timeout.C)
	if p == nil {
		return failed, errUnavailable
	}
	if err := p.check(record); err != nil {
		return invalid, err
	}
	if err := p.store(record, timeout.C); err != nil {
		return failed, err
	}
	return stored, nil
}

// awaitProducer bridges a start or a reconnection, because some senders repeat nothing. It may return nil.
func (h *Hook) awaitProducer(timeout <-chan time.Time) *producer {
	for {
		if p := h.producer.Load(); p != nil || h.hasEnded.Load() {
			return p
		}
		select {
		case <-time.After(producerPollInterval):
		case <-timeout:
			return nil
		}
	}
}

// readBody allocates little more than has arrived, whatever the request announces. The result is never nil,
// which would be a tombstone.
func readBody(w http.ResponseWriter, r *http.Request, limit int) ([]byte, error) {
	const firstBytesMax = 16 << 10
	if r.ContentLength > int64(limit) {
		return nil, fmt.Errorf("%w: the limit is %d bytes", errTooLarge, limit)
	}
	body := bytes.NewBuffer(make([]byte, 0, min(max(r.ContentLength, 0), firstBytesMax)+bytes.MinRead))
	_, err := body.ReadFrom(http.MaxBytesReader(w, r.Body, int64(limit)))
	if _, isCut := errors.AsType[*http.MaxBytesError](err); isCut {
		return nil, fmt.Errorf("%w: the limit is %d bytes", errTooLarge, limit)
	}
	return body.Bytes(), err
}

// shape frees the place in h.parsers that the caller has taken. The work of an expression has its own limit.
func (h *Hook) shape(header http.Header, body []byte) (*kgo.Record, error) {
	defer func() { <-h.parsers }()
	return h.options.Shape.Record(context.Background(), header, body)
}
