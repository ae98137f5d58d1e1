package streams

import (
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// ErrFutureTimestamp is in the chain of Failure.Err for a record that exceeds Config.MaxTimestampLead.
var ErrFutureTimestamp = taskrunner.ErrFutureTimestamp

// maxEventTime is the largest magnitude of a timestamp that windows, sessions, stream joins and
// suppression accept: about 146 million years. A time.Duration is less than 2^44 milliseconds, so
// these operators can add and subtract sizes, gaps and grace periods without overflow.
const maxEventTime moldau.Timestamp = 1 << 62

// checkEventTime returns an error if at is too far from 1970 to compute windows with. An operator
// calls it before it advances its event time to at.
func checkEventTime(at moldau.Timestamp) error {
	if at > maxEventTime || at < -maxEventTime {
		return fmt.Errorf("timestamp %d is out of range for event time: the limit is %d", at, maxEventTime)
	}
	return nil
}
