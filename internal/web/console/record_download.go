package console

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
)

// downloadPartBytes is the size from which a part of a download ends.
const downloadPartBytes = 4 << 20

// downloadPart has some lines of a download, which the browser joins. They are in the order of partitions and offsets,
// whatever the list shows, so that the last value of a key stays the last. The other fields are those of recordPage.
type downloadPart struct {
	Lines     string                      `json:"lines"`
	Remaining map[int32]admin.OffsetRange `json:"remaining"`
	TopicID   string                      `json:"topicId"`
	From      string                      `json:"from"`
	Undecoded int64                       `json:"undecoded"`
}

// downloadRecords returns the next matches of a query, as `moldau consume -o json` prints them. It fails for one
// that is too large.
func (c *Console) downloadRecords(ctx context.Context, s *session, q recordQuery) (any, error) {
	release, err := acquire(ctx, c.scans, s.user)
	if err != nil {
		return nil, err
	}
	defer release()
	q.Columns = nil
	viewer, err := c.newRecordViewer(s, q)
	if err != nil {
		return nil, invalidf("%v", err)
	}
	page := recordPage{Ends: map[int32]int64{}}
	selected, err := selectRecords(ctx, s.admin, q, &page)
	if err != nil {
		return nil, err
	}
	if len(page.Warnings) > 0 {
		return nil, invalidf("the download would be incomplete: %s", strings.Join(page.Warnings, " "))
	}
	deadline := time.Now().Add(scanBudget)
	var lines []byte
	for _, partition := range slices.Sorted(maps.Keys(selected.ranges)) {
		var rest map[int32]admin.OffsetRange
		if lines, rest, err = appendLines(ctx, s, viewer, selected, partition, lines); err != nil {
			return nil, err
		}
		delete(selected.ranges, partition)
		maps.Copy(selected.ranges, rest)
		if len(rest) > 0 || time.Now().After(deadline) {
			break
		}
	}
	maps.DeleteFunc(selected.ranges, func(_ int32, r admin.OffsetRange) bool { return r.Start >= r.End })
	return downloadPart{
		Lines:     string(lines),
		Remaining: selected.ranges,
		TopicID:   page.TopicID,
		From:      page.From,
		Undecoded: viewer.undecoded.Load(),
	}, nil
}

func appendLines(
	ctx context.Context, s *session, viewer *recordViewer, selected selection, partition int32, lines []byte,
) (_ []byte, rest map[int32]admin.OffsetRange, err error) {
	q := viewer.query
	identifier := recordjson.NewIdentifier(s.schemas)
	appendLine := func(r admin.Record) error {
		out, decoded, passes, err := viewer.match(ctx, selected, r)
		switch {
		case err != nil || !passes:
			return err
		case !r.IsComplete() || out.Unchecked:
			return invalidf("offset %d of partition %d is too large for the console, or the filter cannot test it; "+
				"use moldau consume", r.Offset, r.Partition)
		case q.KeyFormat == "" && q.ValueFormat == "":
			decoded = recordjson.Exact(decoded.Source)
		default:
			decoded = decoded.Complete()
		}
		identifier.Identify(ctx, &decoded)
		lines = decoded.AppendLine(lines)
		return nil
	}
	result := admin.ScanRecords(ctx, s.admin, admin.Scan[struct{}]{
		Topic:     q.Name,
		Ranges:    map[int32]admin.OffsetRange{partition: selected.ranges[partition]},
		Isolation: selected.isolation,
		Limit:     1,
		Budget:    scanBudget,
		IsFull:    func() bool { return err != nil || len(lines) >= downloadPartBytes },
		Match: func(r admin.Record) (struct{}, bool) {
			err = appendLine(r)
			return struct{}{}, false
		},
	})
	if err == nil {
		err = result.Errors[partition]
	}
	return lines, result.Remaining, err
}
