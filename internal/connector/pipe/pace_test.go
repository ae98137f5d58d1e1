package pipe

import (
	"testing"
	"time"
)

func TestBatchesFollowTheDestination(t *testing.T) {
	const recordBytes, latency = 1600, 20 * time.Millisecond
	limit := firstPollRecords
	for _, bytesPerSecond := range []int64{500_000, 100_000_000, 50_000} {
		var took time.Duration
		timeouts := 0
		for range 12 {
			size := int64(limit) * recordBytes
			took = min(latency+time.Duration(size)*time.Second/time.Duration(bytesPerSecond), deliveryTimeout)
			if took == deliveryTimeout {
				timeouts++
			}
			limit = nextPollRecords(limit, limit, size, took)
		}
		isLarge := limit == resultBytesMax/recordBytes || took > deliveryTimeGoal/2
		if !isLarge || took > deliveryTimeGoal+time.Second || timeouts > 3 {
			t.Errorf("at %d bytes a second, %d records take %v after %d timeouts", bytesPerSecond, limit, took, timeouts)
		}
	}
}
