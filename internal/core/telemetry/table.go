// Package telemetry decides which metrics clients push to a broker (KIP-714), and holds their latest
// values.
//
// Subscriptions are configs in the metadata. Everything else is in the memory of the broker that a
// client has chosen. A client that moves to another broker continues without asking again, because
// the ID of its Selection depends only on the subscriptions.
//
// Any client may push, so nothing that it sends is trusted. A connection holds one instance, an
// instance holds a limited number of series, and when the table is full, the largest instance shrinks.
package telemetry

import (
	"container/list"
	"iter"
	"time"

	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

const (
	instancesMax = 16384 // as in Kafka
	// An instance is kept for three intervals after its last request, and at least for retentionMin.
	// After its last push or the end of its connection, retentionMin leaves time for a scrape.
	retentionMin  = time.Minute
	sweepInterval = 10 * time.Second
)

// Table holds the client instances of one broker. It is not safe for concurrent use.
type Table struct {
	weightMax    int
	weight       int // the number of series; one with a long name or labels counts several times
	instances    map[instanceKey]*instance
	byConnection map[Connection]*instance
	// byAge starts with the instances that have no connection, and ends with the most recently used.
	byAge   list.List
	sweptAt time.Time
	dropped int64 // see Dropped
}

// Connection is a comparable value that identifies an open connection.
type Connection any

// instanceKey includes the principal, because instance IDs are no secret.
type instanceKey struct {
	principal string
	id        ident.UUID
}

// Instance is a client with its latest metrics. Attributes and Series are never modified.
type Instance struct {
	Client     Client
	Attributes map[string]string
	Series     []Series
	PushedAt   time.Time
}

type instance struct {
	Instance
	connection  Connection    // nil once it has closed
	element     *list.Element // in Table.byAge
	selectionID int32         // identifies the subscriptions that matched at the latest request
	weight      int           // its part of Table.weight
	expiresAt   time.Time

	acceptedAt    time.Time // of the latest request that was not too early
	mayPush       bool      // it has fetched its subscription, and not pushed since
	mayFetch      bool      // an error has told it to fetch its subscription
	hasTerminated bool      // it has sent its last push
}

func (in *instance) key() instanceKey { return instanceKey{in.Client.Principal, in.Client.InstanceID} }

// Request is what both requests of KIP-714 have in common.
type Request struct {
	Client     Client
	Connection Connection
	Selection  Selection // the current one for Client
	Now        time.Time
}

// NewTable returns a table for at most seriesMax series.
func NewTable(seriesMax int) *Table {
	return &Table{
		weightMax:    seriesMax,
		instances:    map[instanceKey]*instance{},
		byConnection: map[Connection]*instance{},
	}
}

// AdmitFetch decides on a GetTelemetrySubscriptions request. A client may send one per interval,
// and after its subscription has changed (O-10).
func (t *Table) AdmitFetch(r Request) errcode.Code {
	in := t.touch(r)
	if !in.mayFetch && r.Now.Sub(in.acceptedAt) < r.Selection.Interval {
		return errcode.ThrottlingQuotaExceeded
	}
	in.acceptedAt = r.Now
	in.mayFetch = false
	in.mayPush = true
	return errcode.None
}

// PushHeader describes a PushTelemetry request.
type PushHeader struct {
	SelectionID   int32
	IsTerminating bool
	HasKnownCodec bool
}

// AdmitPush decides on a PushTelemetry request before its payload is decoded. A client may push
// once per interval, once after it has fetched its subscription, and once when it closes (O-11).
func (t *Table) AdmitPush(r Request, push PushHeader) errcode.Code {
	if r.Client.InstanceID.IsZero() {
		return errcode.InvalidRequest
	}
	in := t.touch(r)
	if in.hasTerminated {
		return errcode.InvalidRequest
	}
	isDue := in.mayPush || r.Now.Sub(in.acceptedAt) >= r.Selection.Interval
	if !isDue && !push.IsTerminating {
		return errcode.ThrottlingQuotaExceeded
	}
	in.acceptedAt = r.Now
	in.mayPush = false
	in.hasTerminated = push.IsTerminating
	in.mayFetch = push.SelectionID != r.Selection.ID || !push.HasKnownCodec
	switch {
	case push.SelectionID != r.Selection.ID:
		return errcode.UnknownSubscriptionID
	case !push.HasKnownCodec:
		return errcode.UnsupportedCompressionType
	}
	return errcode.None
}

// Store records a push that AdmitPush has accepted.
func (t *Table) Store(r Request, push Push) {
	in := t.instances[instanceKey{clip(r.Client.Principal), r.Client.InstanceID}]
	if in == nil { // evicted while the payload was decoded
		return
	}
	in.PushedAt = r.Now
	in.Attributes = push.attributes
	t.dropped += int64(push.dropped)
	t.setSeries(in, merge(in.Series, push.series))
	for t.weight > t.weightMax {
		t.shrink()
	}
}

// Disconnect notes that a connection has closed.
func (t *Table) Disconnect(connection Connection, now time.Time) {
	in := t.byConnection[connection]
	if in == nil {
		return
	}
	delete(t.byConnection, connection)
	in.connection = nil
	t.byAge.MoveToFront(in.element)
	in.expiresAt = now.Add(retentionMin)
}

// Instances returns the clients that have series.
func (t *Table) Instances(now time.Time) []Instance {
	t.sweep(now)
	var all []Instance
	for in := range t.all() {
		if len(in.Series) > 0 {
			all = append(all, in.Instance)
		}
	}
	return all
}

// Dropped counts the series that were discarded because of a limit or their form.
func (t *Table) Dropped() int64 { return t.dropped }

// touch returns the sender's instance, which it creates if necessary.
func (t *Table) touch(r Request) *instance {
	if r.Now.Sub(t.sweptAt) >= sweepInterval {
		t.sweep(r.Now)
	}
	client := r.Client
	for _, text := range []*string{&client.ID, &client.Principal, &client.Software, &client.SoftwareVersion} {
		*text = clip(*text)
	}
	in := t.instances[instanceKey{client.Principal, client.InstanceID}]
	if previous := t.byConnection[r.Connection]; previous != nil && previous != in {
		t.remove(previous)
	}
	if in == nil {
		if len(t.instances) >= instancesMax {
			t.remove(t.byAge.Front().Value.(*instance))
		}
		in = &instance{Instance: Instance{Client: client}}
		in.element = t.byAge.PushBack(in)
		t.instances[in.key()] = in
	}
	t.byAge.MoveToBack(in.element)
	if in.selectionID != r.Selection.ID {
		in.selectionID = r.Selection.ID
		in.acceptedAt = time.Time{}
		t.setSeries(in, nil)
	}
	delete(t.byConnection, in.connection)
	t.byConnection[r.Connection] = in
	in.connection = r.Connection
	in.Client = client
	in.expiresAt = r.Now.Add(max(3*r.Selection.Interval, retentionMin))
	return in
}

// all iterates over the instances. The caller may remove the current one.
func (t *Table) all() iter.Seq[*instance] {
	return func(yield func(*instance) bool) {
		for element := t.byAge.Front(); element != nil; {
			next := element.Next()
			if !yield(element.Value.(*instance)) {
				return
			}
			element = next
		}
	}
}

// shrink drops the series of all clients that have disconnected, or else half of the series of the
// largest client. A client with many series therefore cannot displace one with few.
func (t *Table) shrink() {
	var largest *instance
	for in := range t.all() {
		if in.connection == nil {
			t.truncate(in, 0)
		}
		if largest == nil || in.weight > largest.weight {
			largest = in
		}
	}
	if t.weight > t.weightMax {
		t.truncate(largest, len(largest.Series)/2)
	}
}

func (t *Table) truncate(in *instance, count int) {
	t.dropped += int64(len(in.Series) - count)
	t.setSeries(in, append([]Series(nil), in.Series[:count]...))
}

func (t *Table) setSeries(in *instance, series []Series) {
	t.weight -= in.weight
	in.Series = series
	in.weight = weigh(series...)
	t.weight += in.weight
}

func (t *Table) sweep(now time.Time) {
	t.sweptAt = now
	for in := range t.all() {
		if !now.Before(in.expiresAt) {
			t.remove(in)
		}
	}
}

func (t *Table) remove(in *instance) {
	t.setSeries(in, nil)
	t.byAge.Remove(in.element)
	delete(t.instances, in.key())
	delete(t.byConnection, in.connection)
}
