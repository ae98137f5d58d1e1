package recordjson

import (
	"context"
	"fmt"
	"time"
)

// evaluationTimeMax limits the time of an expression for one record.
const evaluationTimeMax = 5 * time.Second

var errTooSlow = fmt.Errorf("the expression takes more than %v for one record", evaluationTimeMax)

// An evaluation needs no timer for its first untimedSteps, unless its record exceeds untimedBytes. One
// step takes time in proportion to the record.
const (
	untimedSteps = 200
	untimedBytes = 4 << 10
)

// timeLimit is the context of one evaluation. A timer costs as much as an ordinary expression, so it
// starts only for one that has not ended soon. gojq calls Done before each step.
type timeLimit struct {
	context.Context
	stepsLeft int                // until the timer starts
	cancel    context.CancelFunc // nil until then
}

func newTimeLimit(ctx context.Context, recordBytes int) *timeLimit {
	if recordBytes > untimedBytes {
		return &timeLimit{Context: ctx}
	}
	return &timeLimit{Context: ctx, stepsLeft: untimedSteps}
}

func (l *timeLimit) Done() <-chan struct{} {
	if l.stepsLeft > 0 {
		l.stepsLeft--
		return nil
	}
	if l.cancel == nil {
		l.Context, l.cancel = context.WithTimeoutCause(l.Context, evaluationTimeMax, errTooSlow)
	}
	return l.Context.Done()
}

func (l *timeLimit) stop() {
	if l.cancel != nil {
		l.cancel()
	}
}
