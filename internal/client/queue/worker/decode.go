package worker

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/recordjson"
)

// decode replaces the key and the value of d with their readable forms. If it returns false, the record is not
// to be worked on, and status is its acknowledgement. It waits for a registry that is unavailable.
func (r *runner) decode(ctx context.Context, d *delivery) (status kgo.AckStatus, ok bool) {
	var decoded recordjson.Record
	r.retryWhileUnavailable(ctx, func() error {
		if r.decoder == nil {
			r.decoder = &recordjson.Decoder{Schemas: r.Schemas(r.interrupted)}
		}
		decoded = r.decoder.Decode(ctx, d.Record)
		err := decoded.RegistryError()
		if err != nil {
			r.decoder = nil // it would remember the failure
		}
		return err
	})
	if decoded.RegistryError() != nil {
		return r.afterStop(ctx, d), false
	}
	if decoded.Value.Err != nil {
		d.failure = fmt.Sprintf("cannot decode the value: %v", decoded.Value.Err)
		return kgo.AckReject, false
	}
	d.Key = decoded.Key.Readable()
	d.Value = decoded.Value.Readable()
	d.isDecoded = true
	return noAck, true
}

// retryWhileUnavailable calls try until it returns nil, ctx ends or the worker is interrupted.
func (w *worker) retryWhileUnavailable(ctx context.Context, try func() error) {
	const backoffMin, backoffMax = 100 * time.Millisecond, 5 * time.Second
	for backoff := backoffMin; ; backoff = min(2*backoff, backoffMax) {
		err := try()
		if err == nil || ctx.Err() != nil {
			return
		}
		w.warnUnlessRepeated(err)
		if !w.sleep(ctx, backoff) {
			return
		}
	}
}
