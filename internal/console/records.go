package console

import (
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/admin"
)

const (
	pageRecords = 50
	scanBudget  = 3 * time.Second
	// A list shows previewBytes of each key and value, and a single record fullBytes.
	previewBytes, fullBytes = 4 << 10, 2 << 20
	previewHeaders          = 32
)

// recordQuery selects a page of a topic's records.
type recordQuery struct {
	Name      string
	Partition *int32 // nil: all
	// From is a position as admin.ParsePosition reads it. "end" reads backward, the others forward.
	From        string
	Filter      string // a part of the key, the value or a header, in any case
	Uncommitted bool   // also show open and aborted transactions
	Full        bool   // return one record, and more of it
	// Queue, if set, selects only the dead letters of that queue that have not been redriven.
	Queue string
	// Remaining continues the query from the page that returned it.
	Remaining map[int32]admin.OffsetRange
	// After, with From "end", selects the records from these offsets on. A live tail passes the Ends of
	// the previous page, and so skips records if it cannot keep up.
	After map[int32]int64
}

type recordPage struct {
	Records   []record                    `json:"records"`
	Remaining map[int32]admin.OffsetRange `json:"remaining"`
	Ends      map[int32]int64             `json:"ends"`
	Scanned   int64                       `json:"scanned"`
	Warnings  []string                    `json:"warnings"` // about partitions that could not be read
}

type record struct {
	Partition int32    `json:"partition"`
	Offset    int64    `json:"offset"`
	Timestamp int64    `json:"timestamp"` // Unix milliseconds; -1 if there is none
	Key       *field   `json:"key"`
	Value     *field   `json:"value"`
	Headers   []header `json:"headers"`
	Truncated bool     `json:"truncated"`

	Origin *admin.LetterOrigin `json:"origin,omitempty"` // only with recordQuery.Queue
}

type header struct {
	Key   string `json:"key"`
	Value *field `json:"value"`
}

func (c *Console) readRecords(ctx context.Context, s *session, q recordQuery) (any, error) {
	from, err := admin.ParsePosition(q.From, time.Now())
	if err != nil {
		return nil, invalidf("%v", err)
	}
	release, err := acquire(ctx, c.scans, s.user)
	if err != nil {
		return nil, err
	}
	defer release()
	d := &decoder{
		registry:     c.registry,
		largeDecodes: c.largeDecodes,
		user:         s.user,
		filter:       newFilter(q.Filter),
		full:         q.Full,
	}
	scan := admin.Scan[record]{
		Topic:     q.Name,
		Backward:  from == admin.Position{Kind: admin.PositionEnd},
		Isolation: admin.ReadCommitted,
		Limit:     pageRecords,
		Budget:    scanBudget,
		Match:     func(r admin.Record) (record, bool) { return d.match(ctx, r) },
	}
	if q.Uncommitted {
		scan.Isolation = admin.ReadUncommitted
	}
	if q.Full {
		scan.Limit = 1
	}
	page := recordPage{Warnings: []string{}, Ends: map[int32]int64{}}
	maps.Copy(page.Ends, q.After)
	if scan.Ranges, err = selectRanges(ctx, s.admin, q, from, scan.Backward, scan.Isolation, &page); err != nil {
		return nil, err
	}
	if q.Queue != "" {
		if err := restrictToDeadLetters(ctx, s.admin, q.Queue, &scan); err != nil {
			return nil, err
		}
	}
	result := admin.ScanRecords(ctx, s.admin, scan)
	for _, partition := range slices.Sorted(maps.Keys(result.Errors)) {
		err := result.Errors[partition]
		if statusOf(err) == http.StatusForbidden {
			return nil, err
		}
		page.Warnings = append(page.Warnings, fmt.Sprintf("Partition %d: %v", partition, err))
	}
	page.Records = result.Matches
	page.Remaining = result.Remaining
	page.Scanned = result.Scanned
	return page, nil
}

// selectRanges returns the offsets that a query reads. It sets the page's Ends, and adds a warning for
// each partition without a leader.
func selectRanges(
	ctx context.Context,
	cl *admin.Client,
	q recordQuery,
	from admin.Position,
	backward bool,
	isolation int8,
	page *recordPage,
) (map[int32]admin.OffsetRange, error) {
	details, err := cl.TopicDetails(ctx, q.Name)
	if err != nil {
		return nil, err
	}
	if err := checkPartition(details[q.Name], q.Partition); err != nil {
		return nil, err
	}
	partitions := map[string][]int32{}
	for _, p := range details[q.Name].Partitions.Sorted() {
		switch {
		case q.Partition != nil && *q.Partition != p.Partition:
		case p.Leader < 0:
			page.Warnings = append(page.Warnings, fmt.Sprintf("Partition %d has no leader.", p.Partition))
		default:
			partitions[q.Name] = append(partitions[q.Name], p.Partition)
		}
	}
	bounds, err := cl.FetchOffsetBounds(ctx, partitions, isolation)
	if err != nil {
		return nil, err
	}
	starts := bounds.Start
	if !backward && q.Remaining == nil {
		if starts, err = cl.ResolvePosition(ctx, from, partitions, bounds); err != nil {
			return nil, err
		}
	}
	ranges := map[int32]admin.OffsetRange{}
	for p, end := range bounds.End[q.Name] {
		r := admin.OffsetRange{Start: max(starts[q.Name][p], q.After[p]), End: end}
		if q.Remaining != nil {
			r = q.Remaining[p]
		}
		ranges[p] = admin.OffsetRange{Start: max(r.Start, bounds.Start[q.Name][p]), End: min(r.End, end)}
		page.Ends[p] = end
	}
	return ranges, nil
}

// checkPartition returns an error if partition is not nil and does not exist.
func checkPartition(topic kadm.TopicDetail, partition *int32) error {
	if partition != nil && (*partition < 0 || int(*partition) >= len(topic.Partitions)) {
		return invalidf("topic %s has no partition %d", topic.Topic, *partition)
	}
	return nil
}

// newRecord is a record to produce.
type newRecord struct {
	Name       string
	Partition  *int32 // nil: by key
	Key, Value input
	Headers    []struct{ Key, Value string }
}

// input is a key or value as the user has entered it.
type input struct {
	Format string // null, text, json, hex or registry
	Text   string
}

func (c *Console) produce(ctx context.Context, s *session, req newRecord) (any, error) {
	details, err := s.admin.TopicDetails(ctx, req.Name)
	if err != nil {
		return nil, err
	}
	if err := checkPartition(details[req.Name], req.Partition); err != nil {
		return nil, err
	}
	options := append(slices.Clip(s.options), kgo.RecordDeliveryTimeout(requestTimeout/2),
		kgo.ProducerBatchMaxBytes(2*bodyBytesMax), kgo.ProducerLinger(0))
	r := &kgo.Record{Topic: req.Name}
	if req.Partition != nil {
		r.Partition = *req.Partition
		options = append(options, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	}
	var keyErr, valueErr error
	r.Key, keyErr = c.encode(ctx, req.Key, req.Name+"-key")
	r.Value, valueErr = c.encode(ctx, req.Value, req.Name+"-value")
	if keyErr != nil {
		return nil, invalidf("invalid key: %v", keyErr)
	} else if valueErr != nil {
		return nil, invalidf("invalid value: %v", valueErr)
	}
	for _, h := range req.Headers {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: h.Key, Value: []byte(h.Value)})
	}
	producer, err := kgo.NewClient(options...)
	if err != nil {
		return nil, err
	}
	defer producer.Close()
	defer context.AfterFunc(ctx, producer.Close)() // a record in flight ignores its context
	if err := producer.ProduceSync(ctx, r).FirstErr(); ctx.Err() != nil && err != nil {
		return nil, errors.New("the broker has not responded; the record may or may not have been written")
	} else if err != nil {
		return nil, admin.TranslateFor(err, req.Name)
	}
	return map[string]any{"partition": r.Partition, "offset": r.Offset}, nil
}

func (c *Console) encode(ctx context.Context, in input, subject string) ([]byte, error) {
	switch cmp.Or(in.Format, "null") {
	case "null":
		return nil, nil
	case "text":
		return []byte(in.Text), nil
	case "json":
		return []byte(in.Text), json.Unmarshal([]byte(in.Text), new(json.RawMessage))
	case "hex":
		return hex.AppendDecode([]byte{}, []byte(strings.Join(strings.Fields(in.Text), "")))
	case "registry":
		if c.registry == nil {
			return nil, errors.New("no schema registry is configured; set moldau.console.schema.registry.url")
		}
		return c.registry.FromJSON(ctx, subject, []byte(in.Text))
	}
	return nil, fmt.Errorf("unknown format %q", in.Format)
}
