package streams

import (
	"errors"
	"fmt"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// Several branches of one stream may need a detour, as when a payment is first looked up in the
// balances and then added to them. A task would merge separate topics by timestamp, and so lose the
// order between the branches. They therefore share a topic, which returns their records in the order
// in which the operators would have got them.

// branchHeaderKey names the header that says which detour has written a record to a shared topic. It
// follows the headers of the user and of the serdes. Its value is the name of the detour.
const branchHeaderKey = "moldau.branch"

// sourceOpener opens the handlers behind a source in a task; see sourceSettings.open.
type sourceOpener = func(*taskrunner.Task) func(topic string) taskrunner.SourceHandler

// shareSource makes source pass each record to the detour that has written it. openers has an element
// for each detour.
func (detours detourGroup) shareSource(source *node, openers []sourceOpener) {
	source.sourceSettings.userHeaders = func(headers []Header) []Header {
		rest, _, _ := cutBranchHeader(headers)
		return rest
	}
	source.sourceSettings.open = func(t *taskrunner.Task) func(topic string) taskrunner.SourceHandler {
		var newHandlers []func(topic string) taskrunner.SourceHandler
		for _, open := range openers {
			newHandlers = append(newHandlers, open(t))
		}
		return func(topic string) taskrunner.SourceHandler {
			decoder := &branchDecoder{byName: make(map[string]taskrunner.SourceHandler)}
			for i, d := range detours {
				decoder.byName[d.name] = newHandlers[i](topic)
			}
			return decoder
		}
	}
}

// branchDecoder is the handler of a topic that several detours share.
type branchDecoder struct {
	byName  map[string]taskrunner.SourceHandler
	current taskrunner.SourceHandler // has decoded the last record
	raw     record.Record            // that record without its branch header
}

func (d *branchDecoder) Decode(raw *record.Record) (moldau.Timestamp, error) {
	headers, name, ok := cutBranchHeader(raw.Headers)
	if !ok {
		return 0, errors.New("the record lacks the header " + branchHeaderKey)
	}
	d.current = d.byName[string(name)]
	if d.current == nil {
		return 0, fmt.Errorf("the record is for %s, which no longer reads this topic", name)
	}
	d.raw = *raw
	d.raw.Headers = headers
	return d.current.Decode(&d.raw)
}

func (d *branchDecoder) Process() { d.current.Process() }

// Prefetcher returns nil, because the keys of a batch belong to different operators.
func (d *branchDecoder) Prefetcher() taskrunner.Prefetcher { return nil }

func cutBranchHeader(headers []Header) (rest []Header, name []byte, ok bool) {
	last := len(headers) - 1
	if last < 0 || string(headers[last].Key) != branchHeaderKey {
		return headers, nil, false
	}
	return slices.Clip(headers[:last]), headers[last].Value, true
}

// addBranchHeader returns a router that adds the header for the named detour, and then calls next.
func addBranchHeader[K, V any](name string, next router[K, V]) router[K, V] {
	header := Header{Key: []byte(branchHeaderKey), Value: []byte(name)}
	var headers []Header
	return func(r *Record[K, V], to *taskrunner.Topic, raw *record.Record) error {
		headers = append(headers[:0], raw.Headers...)
		headers = append(headers, header)
		raw.Headers = headers
		return next(r, to, raw)
	}
}
