package console

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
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
	// From is a position, as for admin.ParsePosition. "end" reads backward, and the others only with Backward.
	From                   string
	Backward               bool
	Search                 string   // a part of the key, the value or a header, in any case
	Filter                 string   // an expression, as for recordjson.NewFilter
	Columns                []string // expressions
	KeyFormat, ValueFormat string
	Uncommitted            bool // also show open and aborted transactions
	Full                   bool // return one record, and more of it
	// Queue, if set, names a share group with a dead-letter topic. It selects only that group's
	// dead letters that have not been redriven, which means sent back for another attempt.
	Queue string
	// Key selects the records of one key, as for recordjson.NewKey. Without Partition or AllPartitions,
	// the search begins in the key's partition. KeyProgress is the last one that a page has returned.
	Key           string
	AllPartitions bool
	KeyProgress   *keyProgress
	// Remaining continues the query from the page that returned it.
	Remaining map[int32]admin.OffsetRange
	// After, with From "end", selects the records from these offsets on. A live tail passes the Ends of
	// the previous page, and so skips records if it cannot keep up.
	After map[int32]int64
	// TopicID is that of the page whose Remaining or Ends the query has.
	TopicID string
}

type recordPage struct {
	Records   []record                    `json:"records"`
	Remaining map[int32]admin.OffsetRange `json:"remaining"`
	Ends      map[int32]int64             `json:"ends"`
	Scanned   int64                       `json:"scanned"`
	TopicID   string                      `json:"topicId"`
	From      string                      `json:"from"` // for the next page
	// Undecoded counts the scanned records that a filter has omitted without seeing their decoded key or value.
	Undecoded int64    `json:"undecoded"`
	Warnings  []string `json:"warnings"` // about partitions that could not be read

	KeyProgress *keyProgress `json:"keyProgress,omitempty"`
	Restarted   bool         `json:"restarted,omitempty"` // this page replaces the earlier ones
}

type record struct {
	Partition int32    `json:"partition"`
	Offset    int64    `json:"offset"`
	Timestamp int64    `json:"timestamp"` // Unix milliseconds; -1 if there is none
	Key       *field   `json:"key"`
	Value     *field   `json:"value"`
	Headers   []header `json:"headers"`
	Truncated bool     `json:"truncated"`
	Unchecked bool     `json:"unchecked,omitempty"` // it exceeds the limits of filtering, or the filter cannot test it
	Columns   []string `json:"columns,omitempty"`

	// Transaction is the result of FindTxnState, if the query includes uncommitted records.
	Transaction     string `json:"transaction,omitempty"`
	isTransactional bool

	Origin *queue.LetterOrigin `json:"origin,omitempty"` // only with recordQuery.Queue
}

type header struct {
	Key   string `json:"key"`
	Value *field `json:"value"`
}

func (c *Console) readRecords(ctx context.Context, s *session, q recordQuery) (any, error) {
	// Only a few scans run at once, and the users take turns.
	release, err := acquire(ctx, c.scans, s.user)
	if err != nil {
		return nil, err
	}
	defer release()
	// The viewer decodes each record for display and applies the query's search and filter.
	viewer, err := c.newRecordViewer(s, q)
	if err != nil {
		return nil, invalidf("%v", err)
	}
	if q.locatesKey() {
		return scanForKey(ctx, s, q, viewer)
	}
	return scanPage(ctx, s, q, viewer)
}

// scanPage reads the next page of the partitions that q names.
func scanPage(ctx context.Context, s *session, q recordQuery, viewer *recordViewer) (*recordPage, error) {
	page := recordPage{Warnings: []string{}, Ends: map[int32]int64{}}
	selected, err := selectRecords(ctx, s.admin, q, &page)
	if err != nil {
		return nil, err
	}
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	scan := admin.Scan[record]{
		Topic:     q.Name,
		Ranges:    selected.ranges,
		Backward:  selected.isBackward,
		Isolation: selected.isolation,
		Limit:     pageRecords,
		Budget:    scanBudget, // the scan then returns what it has found
		Match: func(r admin.Record) (record, bool) {
			out, decoded, passes, err := viewer.match(ctx, selected, r)
			if err != nil {
				abort(invalidf("cannot filter offset %d of partition %d: %v", r.Offset, r.Partition, err))
			}
			if passes && !r.TooLarge {
				viewer.show(decoded.Complete(), &out)
			}
			return out, passes
		},
	}
	if q.Full {
		scan.Limit = 1
	}
	result := admin.ScanRecords(ctx, s.admin, scan)
	if ctx.Err() != nil { // a record that was not checked must not count as read
		return nil, context.Cause(ctx)
	}
	for _, partition := range slices.Sorted(maps.Keys(result.Errors)) {
		err := result.Errors[partition]
		if statusOf(err) == http.StatusForbidden {
			return nil, err
		}
		page.Warnings = append(page.Warnings, fmt.Sprintf("Partition %d: %v", partition, err))
	}
	page.Records = markUncommitted(ctx, s.admin, q, result.Matches)
	page.Remaining = result.Remaining
	for partition, r := range q.Remaining {
		if _, wasRead := scan.Ranges[partition]; !wasRead { // it may have a leader again for the next page
			page.Remaining[partition] = r
		}
	}
	page.Scanned = result.Scanned
	page.Undecoded = viewer.undecoded.Load()
	return &page, nil
}

func markUncommitted(ctx context.Context, cl *admin.Client, q recordQuery, records []record) []record {
	return admin.ReadEach(records, func(r record) record {
		if q.Uncommitted && r.isTransactional {
			r.Transaction = cl.FindTxnState(ctx, q.Name, r.Partition, r.Offset)
		}
		return r
	})
}

// checkPartition returns an error if partition is not nil and does not exist.
func checkPartition(topic kadm.TopicDetail, partition *int32) error {
	if partition != nil && (*partition < 0 || int(*partition) >= len(topic.Partitions)) {
		return invalidf("topic %s has no partition %d", topic.Topic, *partition)
	}
	return nil
}
