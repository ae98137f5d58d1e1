package batchtest

import (
	"strings"
	"testing"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// locatedKeys is a serde of strings that calls locate to encode a key for its partition.
type locatedKeys struct {
	serde.Serde[string]
	locate     func(key string) (string, error)
	isLocating bool
}

func (s locatedKeys) Bind(c serde.Context) serde.Serde[string] {
	s.isLocating = c.Locating
	return s
}

func (s locatedKeys) Append(dst []byte, key string) (_ []byte, err error) {
	if s.isLocating {
		key, err = s.locate(key)
	}
	return append(dst, key...), err
}

func locatedSource(b *streams.Builder, topic string, locate func(string) (string, error)) textStream {
	return streams.Source[string](b, topic, locatedKeys{Serde: serde.String, locate: locate}, serde.String)
}

func TestLookupsDoNotRepeatAFailedRequest(t *testing.T) {
	t.Parallel()
	for _, failure := range []error{serde.ErrTemporary, serde.ErrUnknownEncoding} {
		requests := 0
		b := streams.NewBuilder()
		rows := locatedSource(b, "other", func(key string) (string, error) {
			if key != "absent" {
				return key, nil
			}
			requests++
			return "", failure
		})
		forwardFound(textSource(b, "in"), rows, getRow, func(string) string { return "absent" })
		_, _, err := runLookups(t, b, murmurPartition)
		if err != nil || requests != 2 {
			t.Errorf("%v: two tasks have made %d requests, and the error is %v", failure, requests, err)
		}
	}
}

func TestLookupBeforeTheKeySchemaIsRegistered(t *testing.T) {
	t.Parallel()
	var failure error
	b := streams.NewBuilder()
	stores, find := getRow(locatedSource(b, "other", func(key string) (string, error) { return key, failure }))
	p := textProcessor{
		init: func(c *textContext) error {
			failure = serde.ErrUnknownEncoding
			_, err := find(c, "settings")
			failure = nil
			return err
		},
		process: func(*textContext, textRecord) error { return nil },
	}
	p.addTo(textSource(b, "in"), stores)
	if _, _, err := runLookups(t, b, murmurPartition); err != nil {
		t.Error(err)
	}
}

func TestLookupOfAKeyWithAnEmptyEncoding(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	rows := locatedSource(b, "other", func(key string) (string, error) { return strings.TrimPrefix(key, "-"), nil })
	forwardFound(textSource(b, "in"), rows, getRow, func(string) string { return "-" })
	if _, _, err := runLookups(t, b, murmurPartition); err != nil {
		t.Error(err)
	}
}

// probeKeyChecks calls measure in one of two tasks. Its argument misses a row and stores a new key.
func probeKeyChecks(t *testing.T, measure func(step func()), opts ...streams.ProcessOption) {
	b := streams.NewBuilder()
	table := textSource(b, "other").Filter(func(string, string) bool { return false }).ToTable()
	seen := streams.NewKeyValueStore("seen", serde.String, serde.Bool)
	p := textProcessor{process: func(c *textContext, r textRecord) error {
		if r.Key != "a" {
			return nil
		}
		view := table.Open(c)
		handle := seen.Open(c)
		measure(func() {
			_, _, getErr := view.Get(r.Key)
			putErr := handle.Put(r.Key, true)
			deleteErr := handle.Delete(r.Key)
			if getErr != nil || putErr != nil || deleteErr != nil {
				t.Error(getErr, putErr, deleteErr)
			}
		})
		return nil
	}}
	p.addTo(textSource(b, "in"), append(opts, streams.WithStores(table, seen))...)
	if _, _, err := runLookups(t, b, murmurPartition); err != nil {
		t.Error(err)
	}
}

func TestKeyChecksOfProcessorsDoNotAllocate(t *testing.T) {
	allocations := -1.0
	probeKeyChecks(t, func(step func()) { allocations = testing.AllocsPerRun(100, step) })
	if allocations != 0 {
		t.Errorf("%v allocations, want 0", allocations)
	}
}
