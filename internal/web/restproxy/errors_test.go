package restproxy

import (
	"testing"
	"time"
)

func TestWithinKeepsTheRetryDelay(t *testing.T) {
	if got := within("key", &apiError{Code: codeQuota, retryAfter: time.Minute}).retryAfter; got != time.Minute {
		t.Errorf("the delay is %v, want a minute", got)
	}
}
