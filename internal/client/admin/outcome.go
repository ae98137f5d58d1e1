package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A change has one of four outcomes. It is done if its error is nil, and without effect or unknown if that wraps one of
// these. Any other error means that it is not done.
var (
	ErrNoEffect       = errors.New("the change has no effect")
	ErrUnknownOutcome = errors.New("it is unknown whether this was done")
)

// NoEffectf returns an error that wraps ErrNoEffect, and says why.
func NoEffectf(format string, args ...any) error {
	return &Error{Message: fmt.Sprintf(format, args...), Err: ErrNoEffect}
}

// SentChanges is a hook of a Kafka client that counts the requests which may change the cluster. With it, a front end
// tells a timeout before a change from one that leaves its outcome unknown.
type SentChanges struct{ count atomic.Int64 }

var _ kgo.HookBrokerWrite = (*SentChanges)(nil)

// OnBrokerWrite implements kgo.HookBrokerWrite.
func (s *SentChanges) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, bytesWritten int, _, _ time.Duration, _ error) {
	if bytesWritten > 0 && isChange(kmsg.Key(key)) {
		s.count.Add(1)
	}
}

// isChange omits Moldau's own operations, which share their key with a read, and which Call judges.
func isChange(key kmsg.Key) bool {
	switch key {
	case kmsg.Produce, kmsg.OffsetCommit, kmsg.OffsetDelete, kmsg.IncrementalAlterConfigs, kmsg.ElectLeaders,
		kmsg.InitProducerID, kmsg.WriteTxnMarkers, kmsg.LeaveGroup, kmsg.UpdateFeatures, kmsg.UnregisterBroker,
		kmsg.AddRaftVoter, kmsg.RemoveRaftVoter, kmsg.RenewDelegationToken, kmsg.ExpireDelegationToken:
		return true
	default:
		startsWith := func(verb string) bool { return strings.HasPrefix(key.Name(), verb) }
		return startsWith("Create") || startsWith("Alter") || startsWith("Delete")
	}
}

// Watch precedes an action. The function that it returns takes the action's error, which it passes to
// DoubtIfUnanswered if a change has been sent meanwhile.
func (s *SentChanges) Watch() func(error) error {
	before := s.count.Load()
	return func(err error) error {
		if s.count.Load() == before {
			return err
		}
		return DoubtIfUnanswered(err)
	}
}

// DoubtIfUnanswered takes the error of a change that was sent. Unless that is a refusal, the result wraps
// ErrUnknownOutcome.
func DoubtIfUnanswered(err error) error {
	if err == nil || errors.Is(err, ErrUnknownOutcome) || !isUnanswered(err) {
		return err
	}
	return Doubt(err)
}

// Doubt returns an error which says that the change that has failed with err may still take effect.
func Doubt(err error) error {
	return &Error{
		Message: fmt.Sprintf("%v, so %v", Translate(err), ErrUnknownOutcome),
		Hint:    "it may still take effect; check that before you try again",
		Err:     errors.Join(ErrUnknownOutcome, err),
	}
}

func isUnanswered(err error) bool {
	if hasLostConnection(err) {
		return true
	}
	causes := []error{
		io.EOF, io.ErrUnexpectedEOF, context.Canceled, kgo.ErrRecordTimeout,
		kerr.RequestTimedOut, kerr.NotEnoughReplicasAfterAppend,
		kerr.CoordinatorNotAvailable, kerr.NotCoordinator, // also the responses to a write that has not committed yet
	}
	_, isNetwork := errors.AsType[*net.OpError](err)
	return isNetwork || IsTimeout(err) || slices.ContainsFunc(causes, func(c error) bool { return errors.Is(err, c) })
}

// hasLostConnection searches all causes of err, such as those of a request that was split among brokers.
func hasLostConnection(err error) bool {
	switch wrapper := err.(type) {
	case nil:
		return false
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(wrapper.Unwrap(), hasLostConnection)
	default:
		return strings.HasPrefix(err.Error(), connectionDied) || hasLostConnection(errors.Unwrap(err))
	}
}
