package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/ident"
)

// TrimmedPartition holds the log start offset of a partition before and after a trim.
type TrimmedPartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	OldStart  int64  `json:"oldStartOffset"`
	NewStart  int64  `json:"newStartOffset"`
}

// PlanTrim returns the new start offset of the selected partitions, or of all if selected is nil.
// It deletes nothing, and fails if before is beyond the end of any of these partitions. before is
// the position, such as an offset or a time, up to which records are to be deleted.
func (cl *Client) PlanTrim(
	ctx context.Context, topic string, selected []int32, before Position,
) ([]TrimmedPartition, error) {
	if ident.IsInternalTopic(topic) {
		return nil, fmt.Errorf("cannot trim %s: it holds the state of groups or transactions", topic)
	}
	const clockErrorMax = time.Minute
	if at := time.UnixMilli(before.N); before.Kind == PositionTime && time.Until(at) > clockErrorMax {
		return nil, &Error{
			Message: fmt.Sprintf("%s is in the future, so every record would be deleted",
				at.UTC().Format(time.RFC3339)),
			Hint: "check the date and its zone, or use --before end",
		}
	}
	partitions, err := cl.SelectPartitions(ctx, []string{topic}, selected)
	if err != nil {
		return nil, err
	}
	b, err := cl.FetchOffsetBounds(ctx, partitions, ReadUncommitted)
	if err != nil {
		return nil, err
	}
	starts, err := cl.ResolvePosition(ctx, before, partitions, b)
	if err != nil {
		return nil, err
	}
	var plan []TrimmedPartition
	for _, p := range slices.Sorted(maps.Keys(starts[topic])) {
		// An offset whose records are already deleted is not an error, so the command can be repeated.
		starts.Set(topic, p, max(starts[topic][p], b.Start[topic][p]))
		plan = append(plan, TrimmedPartition{
			Topic:     topic,
			Partition: p,
			OldStart:  b.Start[topic][p],
			NewStart:  starts[topic][p],
		})
	}
	// CheckInRange fails for an offset outside its log, with the text as the hint.
	return plan, b.CheckInRange(starts, "select partitions with --partition, or use --before end")
}

// CheckTrimPolicy returns the error that DeleteRecords would meet because of the user's
// permissions, or because the topic is protected, mirrored or compacted. It returns nil if that cannot be
// read, for whatever reason, because the broker enforces it anyway.
func (cl *Client) CheckTrimPolicy(ctx context.Context, topic string) error {
	if err := cl.CheckUnprotected(ctx, topic); err != nil {
		return err
	}
	if err := cl.checkMayDelete(ctx, access.Topic, topic); err != nil {
		return err
	}
	if mirrors, _ := cl.MirroredTopics(ctx); mirrors[topic] != "" {
		return &Error{
			Message: fmt.Sprintf("cannot trim %s: it is a read-only copy of mirror %s", topic, mirrors[topic]),
			Hint:    "trim it in the source cluster, and the mirror follows",
			Err:     kerr.PolicyViolation,
		}
	}
	keys := []string{"cleanup.policy"}
	entries, _ := cl.DescribeConfigs(ctx, kmsg.ConfigResourceTypeTopic, topic, keys, true /* withDefaults */)
	for _, e := range entries {
		if e.Value != nil && strings.Contains(*e.Value, "compact") && !strings.Contains(*e.Value, "delete") {
			return compactedTopicError(topic)
		}
	}
	return nil
}

func compactedTopicError(topic string) error {
	return &Error{
		Message: fmt.Sprintf("cannot trim %s: its cleanup.policy does not include delete", topic),
		Hint: fmt.Sprintf("moldau topic alter %s -c cleanup.policy+=delete "+
			"-c retention.ms=-1 -c retention.bytes=-1", humanize.ShellWord(topic)),
		Err: kerr.PolicyViolation,
	}
}

// DeleteRecords carries out a plan from PlanTrim. It returns the partitions that were trimmed, and
// the errors of the others.
func (cl *Client) DeleteRecords(ctx context.Context, plan []TrimmedPartition) ([]TrimmedPartition, error) {
	var starts kadm.Offsets
	for _, t := range plan {
		starts.AddOffset(t.Topic, t.Partition, t.NewStart, -1 /* leaderEpoch */)
	}
	responses, err := cl.Kadm.DeleteRecords(ctx, starts)
	errs := []error{Translate(err)}
	var trimmed []TrimmedPartition
	for _, t := range plan {
		switch r, ok := responses.Lookup(t.Topic, t.Partition); {
		case !ok:
			errs = append(errs, fmt.Errorf("no response for partition %d of %s: its records may or may not be deleted",
				t.Partition, t.Topic))
		case errors.Is(r.Err, kerr.PolicyViolation):
			refusal := cmp.Or(cl.CheckTrimPolicy(ctx, t.Topic), TranslateFor(r.Err, t.Topic))
			return trimmed, errors.Join(append(errs, refusal)...) // the same for all partitions
		case r.Err != nil:
			errs = append(errs, TranslateError(r.Err, t.Topic, fmt.Sprintf("partition %d", t.Partition)))
		default:
			t.NewStart = r.LowWatermark
			trimmed = append(trimmed, t)
		}
	}
	return trimmed, errors.Join(errs...)
}

// MirroredTopics returns the mirror of each topic that is a read-only copy, and that the user may describe.
// Apache Kafka has none.
func (cl *Client) MirroredTopics(ctx context.Context) (map[string]string, error) {
	mirrors, err := Call(ctx, retryingBroker{cl.seed()}, adminop.ListMirroredTopics, adminop.None{}, noTopic)
	if errors.Is(err, adminop.ErrUnsupported) {
		return nil, nil
	}
	return mirrors, err
}
