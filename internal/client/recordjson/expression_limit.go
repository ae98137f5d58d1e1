package recordjson

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// evaluationTimeMax limits the time of an expression for one record, where a person waits or a broker runs it.
const evaluationTimeMax = 5 * time.Second

// A pipe must treat a record alike on a busy machine, so it counts the steps of jq. Its limit of time only
// ends an endless loop of steps that each take long.
const (
	stepsMin, stepsPerByte = 50_000_000, 100
	countedTimeMax         = 10 * time.Minute
)

var (
	errTooSlow      = fmt.Errorf("the expression takes more than %v for one record", evaluationTimeMax)
	errTooManySteps = errors.New("the expression takes too many steps for one record")
)

// An evaluation needs no timer for its first untimedSteps, unless its record exceeds untimedBytes. One
// step takes time in proportion to the record.
const (
	untimedSteps = 200
	untimedBytes = 4 << 10
)

// evaluationLimit is the context of one evaluation. A timer costs as much as an ordinary expression, so it
// starts only for one that has not ended soon. gojq calls Done before each step.
type evaluationLimit struct {
	context.Context
	steps     int64
	untimed   int64              // the steps before the timer starts
	stepsMax  int64              // 0 if only the time counts
	stopTimer context.CancelFunc // nil until it starts
}

func newEvaluationLimit(ctx context.Context, in input) *evaluationLimit {
	l := &evaluationLimit{Context: ctx}
	if in.bytes <= untimedBytes {
		l.untimed = untimedSteps
	}
	if in.countsSteps {
		l.stepsMax = stepsMin + stepsPerByte*int64(in.bytes)
	}
	return l
}

func (l *evaluationLimit) Done() <-chan struct{} {
	l.steps++
	switch {
	case l.steps <= l.untimed:
		return nil
	case l.stopTimer == nil && l.stepsMax == 0:
		l.Context, l.stopTimer = context.WithTimeoutCause(l.Context, evaluationTimeMax, errTooSlow)
	case l.stopTimer == nil:
		l.Context, l.stopTimer = context.WithTimeoutCause(l.Context, countedTimeMax, errTooManySteps)
	case l.steps == l.stepsMax:
		ended, end := context.WithCancelCause(l.Context)
		end(errTooManySteps)
		l.Context = ended
	}
	return l.Context.Done()
}

func (l *evaluationLimit) stop() {
	if l.stopTimer != nil {
		l.stopTimer()
	}
}
