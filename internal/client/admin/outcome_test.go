package admin

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

func TestLostConnectionOfASplitRequestLeavesTheOutcomeUnknown(t *testing.T) {
	lost := &kadm.ShardErrors{Name: "DeleteGroups", Errs: []kadm.ShardError{{Err: errors.New(connectionDied)}}}
	for _, err := range []error{lost, GroupError("billing", lost), errors.Join(kerr.NonEmptyGroup, lost)} {
		if judged := DoubtIfUnanswered(err); !errors.Is(judged, ErrUnknownOutcome) {
			t.Errorf("%q is taken for a refusal", judged)
		}
	}
	if text := Translate(lost).Error(); strings.Contains(text, "shard") || strings.Contains(text, "retried") {
		t.Errorf("the message is %q", text)
	}
}

func TestRetryKeepsAnUnknownOutcome(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	isFirst := true
	err := new(Client).RetryUnlessPermanent(ctx, func() error {
		if isFirst {
			isFirst = false
			return Doubt(kerr.RequestTimedOut)
		}
		cancel()
		return kerr.LeaderNotAvailable
	})
	if !errors.Is(err, ErrUnknownOutcome) {
		t.Errorf("the error is %q", err)
	}
}
