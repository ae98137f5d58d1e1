package streams

import (
	"context"
	"time"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// TryMapValues is like MapValuesWithKey for a function that can fail, such as a call to another
// service. Records with a null value pass through.
//
// An error is retried as often as the Retries option says, and then passed to Config.OnFailure. ctx
// is canceled when the Timeout option expires, or Config.DrainTimeout after the context of App.Run
// is done. f may be called again for a record after a failure or a crash, so its own side effects
// should be idempotent.
func TryMapValues[K, V, W any](
	s Stream[K, V], f func(ctx context.Context, key K, value V) (W, error), opts ...CallOption,
) Stream[K, W] {
	return tryMapValues(s, "KSTREAM-MAPVALUES-", f, opts)
}

// TryForEach is like ForEach for a function that can fail. See TryMapValues.
func (s Stream[K, V]) TryForEach(f func(ctx context.Context, key K, value V) error, opts ...CallOption) {
	// The result is unused. It has type V, because a method cannot instantiate Stream with another
	// one.
	var none V
	call := func(ctx context.Context, k K, v V) (V, error) { return none, f(ctx, k, v) }
	tryMapValues(s, "KSTREAM-FOREACH-", call, opts).countNullValues() // tombstones count as dropped
}

// Retries repeats a failed call up to n times before Config.OnFailure is asked. The backoff starts
// at 100 ms and doubles up to 10 s, as with the FailureAction [Retry].
func Retries(n int) CallOption {
	return optionFunc(func(o *options) { o.retries = n })
}

// Timeout cancels the context of each call after d.
func Timeout(d time.Duration) CallOption {
	return optionFunc(func(o *options) { o.timeout = d })
}

func tryMapValues[K, V, W any](
	s Stream[K, V], prefix string, f func(context.Context, K, V) (W, error), opts []CallOption,
) Stream[K, W] {
	o := parseOptions(opts)
	n := s.b.addNode(processorNode, prefix, o)
	call := newFallibleCall(s.b, f, o)
	to := newStream[K, W](s.b, n, s.keys, nil /* values */, s.repartitionRequired)
	s.out.addChild(n, func(t *taskrunner.Task) func(*Record[K, V]) {
		next, out := to.out.open(t), new(Record[K, W])
		return func(r *Record[K, V]) {
			if t.Failed() { // the current record has failed in another operator
				return
			}
			*out = Record[K, W]{
				Key:       r.Key,
				Timestamp: r.Timestamp,
				Headers:   r.Headers,
				NullKey:   r.NullKey,
				NullValue: r.NullValue,
			}
			if !r.NullValue {
				attempt := func() error { return call(t.Context(), r.Key, r.Value, &out.Value) }
				if err := attempt(); err != nil {
					if err = t.Retrier(n.name, o.retries).Retry(err, attempt); err != nil {
						t.Fail(n.name, err)
						return
					}
				}
			}
			next(out)
		}
	})
	return to
}

// newFallibleCall returns a function that calls f once, with the timeout in o, and copies its
// arguments and its result. It returns a panic as an error.
func newFallibleCall[K, V, W any](
	b *Builder, f func(context.Context, K, V) (W, error), o *options,
) func(ctx context.Context, key K, value V, result *W) error {
	if o.retries < 0 || o.timeout < 0 {
		b.addError("Retries and Timeout must not be negative")
	}
	copyKey := copier[K]()
	copyValue := copier[V]()
	copyResult := copier[W]()
	return func(ctx context.Context, key K, value V, result *W) error {
		if o.timeout > 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, o.timeout)
			defer cancel()
		}
		return taskrunner.Try(func() error {
			w, err := f(ctx, copyKey(key), copyValue(value))
			*result = copyResult(w)
			return err
		})
	}
}
