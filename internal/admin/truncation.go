package admin

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kgo"
)

// IsHarmlessRewind reports whether err, an error from a poll, is a report of data loss that affects
// no record that the consumer has received. next is the offset after the last record of the
// partition from earlier polls.
//
// franz-go skips markers and aborted records without noting their leader epoch, so it takes them
// for truncated after the next leader change and reads them again. See
// findings/franz-go-reports-data-loss-after-a-marker.sh.
func IsHarmlessRewind(err error, next int64) bool {
	var loss *kgo.ErrDataLoss
	if !errors.As(err, &loss) {
		return false
	}
	// The client has gone back from the offset ConsumedTo to the offset ResetTo.
	isInSameEpoch := loss.ResetToEpoch == loss.ConsumedToEpoch
	keepsConsumedRecords := next <= loss.ResetTo
	return isInSameEpoch && keepsConsumedRecords && loss.ResetTo < loss.ConsumedTo
}
