package queue

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/proto/dlq"
)

// LetterOrigin says where a dead letter came from, and why.
type LetterOrigin struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	Attempts  int16  `json:"attempts"`
	Rejected  bool   `json:"rejected"` // otherwise it has used up its attempts, or had none
	// HasInvalidDelay means that it was never delivered, because its delay is malformed or too long.
	HasInvalidDelay bool `json:"invalidDelay,omitempty"`
	// Failure is what the worker has said about the last attempt, if anything.
	Failure string `json:"failure,omitempty"`
}

// NewLetterOrigin returns the part of an origin that is shown to users.
func NewLetterOrigin(origin dlq.Origin) *LetterOrigin {
	return &LetterOrigin{
		Topic:           origin.Topic,
		Partition:       origin.Partition,
		Offset:          int64(origin.Offset),
		Attempts:        origin.DeliveryCount,
		Rejected:        origin.Message == dlq.Rejected,
		HasInvalidDelay: origin.Message == dlq.InvalidDelay,
		Failure:         origin.Failure,
	}
}

// The broker can write a dead letter twice. Each part of a listing therefore begins with a scan of
// the headers, which finds the distinct ones. It ends after visitScanBudget, but not before it has
// read visitScanRecordsMin records.
const (
	visitScanBudget     = 5 * time.Second
	visitScanRecordsMin = 1000
)

// VisitDeadLetters calls visit for the dead letters of the share group ranges.Queue that lie in the
// ranges, by partition and offset, until it returns false. It omits duplicates, except those that
// are far apart in a long topic. It needs READ on the dead-letter topic.
func VisitDeadLetters(
	ctx context.Context, cl *admin.Client, ranges DeadLetterRanges, visit func(admin.Record, *LetterOrigin) bool,
) error {
	rest := ranges // the part that has not been scanned yet
	for rest.unread() > 0 {
		scan := newLetterScan(rest, visitScanBudget, visitScanRecordsMin)
		if err := scan.run(ctx, cl); err != nil {
			return err
		}
		wantsMore, err := visitScanned(ctx, cl, scan, visit)
		if err != nil || !wantsMore {
			return err
		}
		rest = scan.DeadLetterRanges // the scan has advanced its copy past what it has read
	}
	return nil
}

// visitScanned reads the whole records of the dead letters that a scan has found.
func visitScanned(
	ctx context.Context, cl *admin.Client, scan *letterScan, visit func(admin.Record, *LetterOrigin) bool,
) (wantsMore bool, err error) {
	offsets := map[int32][]int64{}
	for _, letter := range scan.letters() {
		offsets[letter.partition] = append(offsets[letter.partition], letter.offset) // ascending
	}
	wantsMore = true
	for _, partition := range slices.Sorted(maps.Keys(offsets)) {
		found := offsets[partition]
		span := admin.OffsetRange{Start: found[0], End: found[len(found)-1] + 1}
		err := cl.ReadRange(ctx, scan.Topic.Topic, partition, &span, wholeRecords, func(r admin.Record) bool {
			_, isFound := slices.BinarySearch(found, int64(r.Offset))
			// The span also has duplicates, and the dead letters of other queues that share the
			// topic.
			if origin, isOwn := DeadLetterOrigin(r, scan.Queue); isFound && isOwn {
				wantsMore = visit(r, NewLetterOrigin(origin))
			}
			return wantsMore
		})
		if err != nil || !wantsMore {
			return false, err
		}
	}
	return true, nil
}
