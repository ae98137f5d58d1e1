package restproxy

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/core/access"
)

const (
	readRecordsDefault = 500
	// pageBytesMax limits the JSON of the records in a response, except for the last one.
	pageBytesMax = 4 << 20
	// eventStreamMax limits a stream of events. The client then reconnects.
	eventStreamMax = 5 * time.Minute
	// keepAliveInterval is the longest pause between events. Proxies close silent connections.
	keepAliveInterval = 15 * time.Second
)

// reader reads a topic, or one of its partitions, from a position.
type reader struct {
	rq         *request
	name       string
	partition  *int32 // nil for all
	group      string // may be empty
	from       int64  // the timestamp for ListOffsets, in a partition without an offset
	isolation  int8
	recordsMax int
	wait       time.Duration
	decoder    *recordjson.Decoder

	tag      string   // the abbreviated ID of the topic to which the position belongs; empty if unknown
	position position // the next offset to read, by partition
	page     page
}

// page collects records as the elements of a JSON array.
type page struct {
	text  []byte
	count int
}

func (p *page) add(record []byte) {
	if p.count > 0 {
		p.text = append(p.text, ',')
	}
	p.text = append(p.text, record...)
	p.count++
}

// read responds with the next records of a topic or partition, or streams them as server-sent
// events.
func (rq *request) read() error {
	r, err := rq.newReader()
	if err != nil {
		return err
	}
	if err := r.authorize(); err != nil {
		return err
	}
	isStream := rq.accepts(mediaEvents)
	if isStream || r.wait > 0 {
		// Beyond a limit on waiting requests, this ends the oldest one of the user who has the
		// most.
		rq.proxy.limits.addWaiting(rq)
	}
	if err := rq.borrowClient(consuming); err != nil { // first waits for the user's consume quota
		return err
	}
	if isStream {
		return r.stream()
	}
	body, err := r.next(r.wait)
	if err != nil {
		return err
	}
	rq.respondWithText(http.StatusOK, body)
	return nil
}

func (rq *request) newReader() (r *reader, err error) {
	q := rq.query()
	r = &reader{
		rq:         rq,
		name:       rq.r.PathValue("topic"),
		group:      q.text("group", ""),
		from:       admin.TimestampEarliest,
		isolation:  admin.ReadCommitted,
		recordsMax: int(q.integer("max_records", readRecordsDefault, 1 /* lowest */, recordsMax)),
		wait:       q.wait(),
		decoder:    rq.decoder(q),
		position:   position{},
	}
	if q.choice("isolation", "read_committed", "read_uncommitted") == "read_uncommitted" {
		r.isolation = admin.ReadUncommitted
	}
	if q.choice("from", "earliest", "latest") == "latest" {
		r.from = admin.TimestampLatest
	}
	r.from = q.integer("timestamp", r.from, 0, math.MaxInt64)
	if r.partition, err = rq.pathPartition(); err != nil {
		return nil, err
	}
	var resumed string
	if r.partition == nil {
		resumed = q.text("position", "")
	} else if offset := q.integer("offset", -1 /* if absent */, 0, math.MaxInt64); offset >= 0 {
		r.position[*r.partition] = offset
	}
	if err := q.finish(); err != nil {
		return nil, err
	}
	// A client that reconnects to an event stream sends the last event's ID, which is a position.
	if id := rq.r.Header.Get("Last-Event-ID"); id != "" {
		resumed = id
	}
	if resumed != "" {
		r.from = admin.TimestampEarliest // a partition that the position lacks has been added since
		resumed, r.tag, _ = strings.Cut(resumed, "@")
		r.position, err = parsePosition(resumed)
	}
	return r, err
}

func (q *query) wait() time.Duration {
	return time.Duration(q.integer("wait_ms", waitDefault.Milliseconds(), 0, waitMax.Milliseconds())) * time.Millisecond
}

func (r *reader) authorize() error {
	if r.group != "" {
		if err := r.rq.authorize(access.Describe, access.Group, r.group); err != nil {
			return err
		}
	}
	return r.rq.authorize(access.Read, access.Topic, r.name)
}

// next waits for records, and returns them with the position after them as a JSON object on one line.
func (r *reader) next(wait time.Duration) ([]byte, error) {
	ctx, cancel := context.WithTimeout(r.rq.ctx, wait+operationTimeout)
	defer cancel()
	r.decoder.Schemas = r.rq.schemasForDecoding()
	r.page = page{text: []byte(`{"records":[`)}
	if err := pollLeaders(ctx, r, wait, sharedWait); err != nil {
		return nil, err
	}
	if err := cmp.Or(r.rq.checkLogin(), r.authorize()); err != nil { // both can change during the wait
		return nil, err
	}
	body := append(r.page.text, `],"position":`...)
	body = appendJSON(body, r.position.format(r.tag))
	body = append(body, `,"offsets":`...)
	body = appendJSON(body, r.position.offsets(r.name))
	if err := r.rq.reserveTotal(len(body)); err != nil {
		return nil, err
	}
	r.rq.proxy.consumed.Add(int64(r.page.count))
	return append(body, '}'), nil
}

// stream sends each result of next as a server-sent event whose ID is the position. The first one is sent
// at once, so that a client which reconnects continues from where it began.
func (r *reader) stream() error {
	body, err := r.next(0 /* wait */)
	if err != nil {
		return err
	}
	r.rq.w.Header().Set("X-Accel-Buffering", "no") // for nginx
	r.rq.writeHeader(http.StatusOK, mediaEvents)
	for end := time.Now().Add(eventStreamMax); err == nil; {
		event := append([]byte("id: "+r.position.format(r.tag)+"\ndata: "), body...)
		if r.rq.send(append(event, "\n\n"...)) != nil || time.Now().After(end) {
			return nil
		}
		r.rq.freeMemory()
		body, err = r.next(keepAliveInterval)
	}
	event := appendJSON([]byte("event: failure\ndata: "), r.rq.explain(err))
	_ = r.rq.send(append(event, "\n\n"...)) // an error means that the client has gone
	return nil
}

// sources implements poller.
func (r *reader) sources(ctx context.Context) (sources []topicPartition, err error) {
	t, err := r.rq.client.findTopic(ctx, r.name, false /* mayCreate */)
	if err != nil {
		return nil, err
	}
	if r.tag != "" && r.tag != topicTag(t.id) {
		return nil, errorf(codeOutOfRange, "the position is that of another topic, or %s was deleted and "+
			"created again; start without a position", r.name)
	}
	r.tag = topicTag(t.id)
	partitions := t.partitions()
	if r.partition != nil {
		partitions = []int32{*r.partition}
	}
	for partition := range r.position {
		if err := t.checkPartition(partition); err != nil {
			return nil, err
		}
	}
	for _, partition := range partitions {
		if err := t.checkPartition(partition); err != nil {
			return nil, err
		}
		sources = append(sources, topicPartition{&t, partition})
	}
	// A partition without a position starts at the offset of the group, or else at r.from.
	if err := r.locate(ctx, t, partitions); err != nil {
		return nil, err
	}
	r.from = admin.TimestampEarliest // for partitions that are added from now on
	return sources, nil
}

// fetch implements poller. It asks for as many bytes as the page is likely to need. If they prove
// too few, a fetch of the full size follows, so a wrong estimate never shortens a page.
func (r *reader) fetch(ctx context.Context, sources []topicPartition, wait time.Duration) (bool, error) {
	sizes := r.rq.proxy.sizes.of(sources[0].topic.id)
	for bytesMax := sizes.fetchBytes(r.recordsMax); ; bytesMax = fetchBytesMax {
		answer, err := r.rq.client.askLeader(ctx, sources, r.newFetchRequest(sources, wait, bytesMax))
		if err != nil {
			return r.page.count > 0, err
		}
		resp := answer.(*kmsg.FetchResponse)
		if len(resp.Topics) == 0 && resp.ThrottleMillis > 0 && r.page.count == 0 {
			return false, r.rq.awaitConsumerQuota(ctx)
		}
		sizes.observe(resp)
		isDone, err := r.collectAll(ctx, sources[0], resp)
		mayFetchMore := err == nil && bytesMax < fetchBytesMax && resp.ThrottleMillis == 0
		if !mayFetchMore || r.isPageFull() || !r.hasBacklog(resp) {
			return isDone, err
		}
		wait = 0
	}
}

func (r *reader) isPageFull() bool {
	return r.page.count == r.recordsMax || len(r.page.text) >= pageBytesMax
}

// hasBacklog reports whether a partition of resp has readable offsets from the position on.
func (r *reader) hasBacklog(resp *kmsg.FetchResponse) bool {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			end := p.HighWatermark
			if r.isolation == admin.ReadCommitted {
				end = p.LastStableOffset
			}
			if r.position[p.Partition] < end {
				return true
			}
		}
	}
	return false
}

func (r *reader) newFetchRequest(sources []topicPartition, wait time.Duration, bytesMax int32) *kmsg.FetchRequest {
	fetched := kmsg.FetchRequestTopic{Topic: r.name, TopicID: sources[0].topic.id}
	for _, s := range sources {
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition = s.partition
		p.FetchOffset = r.position[s.partition]
		p.PartitionMaxBytes = bytesMax
		fetched.Partitions = append(fetched.Partitions, p)
	}
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis = int32(wait.Milliseconds())
	req.MinBytes = 1
	req.MaxBytes = bytesMax
	req.IsolationLevel = r.isolation
	req.Topics = []kmsg.FetchRequestTopic{fetched}
	return req
}

// collectAll adds the records of resp to the page, and reports whether that can be sent. first is
// the first partition of the request.
func (r *reader) collectAll(ctx context.Context, first topicPartition, resp *kmsg.FetchResponse) (bool, error) {
	failure := first.failure(resp.ErrorCode)
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			err := r.collect(ctx, topicPartition{first.topic, t.Partitions[i].Partition}, &t.Partitions[i])
			// An error that no retry cures fails the request, whose client keeps its old position.
			// Any other is reported only if there are no records, so a busy partition can hide it.
			if err != nil && toAPIError(err).Code != codeUnavailable {
				return false, err
			}
			if err != nil {
				failure = err
			}
		}
	}
	// The position has not passed a record that has failed, so a later request tries it again.
	return r.page.count > 0, failure
}

// awaitConsumerQuota follows a fetch that a broker has left empty because of a quota. It returns an error
// in any case, so that the partitions are not taken for empty.
func (rq *request) awaitConsumerQuota(ctx context.Context) error {
	limit := throttleWaitMax
	if rq.accepts(mediaEvents) {
		limit = keepAliveInterval
	}
	if err := rq.proxy.limits.awaitQuota(ctx, quotaKey{rq.user, consuming}, limit); err != nil {
		return err
	}
	return errorf(codeUnavailable, "%s has exceeded a quota", rq.user)
}

// collect adds the records of one partition to the page, and advances the position.
func (r *reader) collect(ctx context.Context, s topicPartition, p *kmsg.FetchResponseTopicPartition) error {
	offset := r.position[s.partition]
	if p.ErrorCode == kerr.OffsetOutOfRange.Code {
		return errorf(codeOutOfRange, "%v has no offset %d; GET /topics/%s shows its range", s, offset, r.name)
	}
	if p.ErrorCode != 0 || len(p.RecordBatches) == 0 {
		return s.failure(p.ErrorCode)
	}
	for {
		isPaused := false
		err := r.rq.compute(ctx, func() (err error) {
			isPaused, err = r.fill(ctx, p)
			return err
		})
		if err != nil || !isPaused {
			return err
		}
		if err := r.rq.reserveTotal(len(r.page.text)); err != nil {
			return err
		}
	}
}

// fill adds records to the page for one turn, which is a slice of CPU time, and reports whether it
// needs another. It advances the position past them.
func (r *reader) fill(ctx context.Context, p *kmsg.FetchResponseTopicPartition) (isPaused bool, err error) {
	var t turn
	var formatErr error
	visit := func(record admin.Record) bool {
		if r.isPageFull() {
			return false
		}
		isPaused = t.isOver()
		if isPaused {
			return false
		}
		var text []byte
		text, formatErr = formatRecord(ctx, r.decoder, r.name, record)
		if formatErr != nil {
			return false
		}
		r.page.add(text)
		return true
	}
	r.position[p.Partition], err = r.rq.client.admin.VisitFetched(ctx, p, r.position[p.Partition], visit)
	return isPaused, cmp.Or(formatErr, err)
}
