package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/wire"
)

// SetAsideList holds the records that the brokers have set aside: removed from a partition, but
// kept on disk because they may have been acknowledged. Each of Logs is one directory of such
// records.
type SetAsideList struct {
	Logs []wire.SetAside `json:"logs"`
	// Unasked are the brokers that are down or do not respond. They may have more.
	Unasked []int32 `json:"unaskedBrokers"`
}

// ListSetAside asks every broker for the records that it has set aside, including those for an undelete.
func (cl *Client) ListSetAside(ctx context.Context) (list SetAsideList, err error) {
	list.Logs = []wire.SetAside{}
	list.Unasked, err = cl.askEachBroker(ctx, func(id int32) error {
		logs, err := CallBroker(ctx, cl, id, adminop.ListSetAside, adminop.None{})
		if err != nil {
			return err
		}
		deleted, err := cl.listDeletedOn(ctx, id, nil /* all topics */)
		deleted.Logs = slices.DeleteFunc(deleted.Logs, func(s wire.SetAside) bool { return s.Bytes == 0 })
		list.Logs = append(list.Logs, slices.Concat(logs, deleted.Logs)...)
		return err
	})
	return list, err
}

// ListDeleted asks every broker for the deleted records that it keeps of the topics, or of all if topics
// is nil, and returns the brokers that do not respond. Package undelete interprets the reports.
func (cl *Client) ListDeleted(
	ctx context.Context, topics []string,
) (reports []wire.DeletedRecords, unasked []int32, err error) {
	unasked, err = cl.askEachBroker(ctx, func(id int32) error {
		report, err := cl.listDeletedOn(ctx, id, topics)
		if err == nil {
			reports = append(reports, report)
		}
		return err
	})
	return reports, unasked, err
}

// listDeletedOn waits until the broker has set aside the logs of the topics that it knows to be deleted.
func (cl *Client) listDeletedOn(ctx context.Context, broker int32, topics []string) (wire.DeletedRecords, error) {
	deadline := time.Now().Add(2 * time.Minute)
	for pause := 10 * time.Millisecond; ; pause = min(2*pause, time.Second) {
		report, err := CallBroker(ctx, cl, broker, adminop.ListDeleted, wire.ListDeletedRequest{Topics: topics})
		if err != nil || report.Pending == 0 {
			return report, err
		}
		if time.Now().After(deadline) || env.Sleep(ctx, env.RealClock{}, pause) != nil {
			return report, fmt.Errorf("broker %d is still setting deleted logs aside; try again later", broker)
		}
	}
}

// askEachBroker calls ask for one responding broker after another, and returns the other brokers.
func (cl *Client) askEachBroker(ctx context.Context, ask func(id int32) error) (unasked []int32, err error) {
	unasked = []int32{}
	s, err := cl.survey(ctx)
	if err != nil {
		return unasked, err
	}
	defer s.close()
	for _, b := range s.brokers {
		if !slices.Contains(s.responding(), b.ID) {
			unasked = append(unasked, b.ID)
			continue
		}
		if err := ask(b.ID); err != nil && !errors.Is(err, adminop.ErrUnsupported) { // Kafka sets nothing aside
			return unasked, err
		}
	}
	return unasked, nil
}

// RestoreTopic brings back a deleted topic. It repeats the request if its outcome is unknown.
// A dry run fails with adminop.ErrUnsupported on a broker of an earlier release.
func (cl *Client) RestoreTopic(ctx context.Context, req wire.RestoreTopicRequest) error {
	op := adminop.RestoreTopic
	if req.DryRun {
		op = adminop.CheckRestoreTopic
	}
	limited, cancel := cl.limitOperation(ctx)
	defer cancel()
	err := cl.RetryUnlessPermanent(limited, func() error {
		_, err := CallController(limited, cl, op, req, req.Topic)
		return err
	})
	if !errors.Is(err, ErrUnknownOutcome) {
		cl.AwaitPropagation(ctx)
	}
	return err
}

// PurgeDeleted makes the deletions of the topics with a name final, and those of the existing topic's
// expired objects. The brokers remove the logs, objects and positions in the background.
func (cl *Client) PurgeDeleted(ctx context.Context, topic string) error {
	_, err := CallController(ctx, cl, adminop.PurgeDeleted, topic, topic)
	cl.AwaitPropagation(ctx)
	return err
}

// DeleteSetAside deletes records that were set aside, for good.
func (cl *Client) DeleteSetAside(ctx context.Context, s wire.SetAside) error {
	_, err := CallBroker(ctx, cl, s.Broker, adminop.DeleteSetAside, wire.SetAsideRequest{Name: s.Name})
	return err
}

// ReadSetAside calls fn with each readable batch of s, in the order of their offsets, from the
// segment that contains s.From on. It returns a description of each damaged range that it has skipped,
// and calls onDamage, which may be nil, in the place of its batches.
func (cl *Client) ReadSetAside(
	ctx context.Context, s wire.SetAside, onDamage func(), fn func(record.Batch) error,
) (damage []string, err error) {
	for at := new(wire.SegmentPosition{Segment: s.From}); at != nil; {
		page, err := CallBroker(ctx, cl, s.Broker, adminop.ReadSetAside, wire.SetAsideRequest{Name: s.Name, At: *at})
		if err != nil {
			return damage, err
		}
		if err := eachBatch(page.Batches, fn); err != nil {
			return damage, err
		}
		if page.Damage != "" {
			damage = append(damage, page.Damage)
			if onDamage != nil {
				onDamage()
			}
		}
		at = page.Next
	}
	return damage, nil
}

func eachBatch(batches []byte, fn func(record.Batch) error) error {
	for len(batches) > 0 {
		b, rest, err := record.Split(batches)
		if err != nil {
			return err
		}
		if err := fn(b); err != nil {
			return err
		}
		batches = rest
	}
	return nil
}

// setAsideProblems returns a sentence for each of the brokers whose records wait for an operator.
func (cl *Client) setAsideProblems(ctx context.Context, brokers []int32) (problems []string) {
	for i, logs := range collectReports(ctx, cl, brokers, adminop.ListSetAside) {
		// Records that were probably never committed need no decision, and expire.
		logs = slices.DeleteFunc(logs, func(s wire.SetAside) bool { return !s.NeedsDecision })
		if len(logs) == 0 {
			continue
		}
		example := logs[len(logs)-1]
		which := fmt.Sprintf("%s-%d", example.Topic, example.Partition)
		if len(logs) > 1 {
			which = fmt.Sprintf("%d logs, such as %s", len(logs), which)
		}
		problems = append(problems, fmt.Sprintf("broker %d has set aside records of %s: %s; "+
			"export or delete them with 'moldau cluster set-aside'", brokers[i], which, example.Reason))
	}
	return problems
}

// undeleteNotes returns a sentence for each of the brokers that is too full to keep deleted topics.
func (cl *Client) undeleteNotes(ctx context.Context, brokers []int32) (notes []string) {
	ctx, cancel := context.WithTimeout(ctx, cl.allowForDistance(probeTimeout))
	defer cancel()
	isTooFull := ReadEach(brokers, func(id int32) bool {
		r, err := CallBroker(ctx, cl, id, adminop.ListDeleted, wire.ListDeletedRequest{Topics: []string{}})
		return err == nil && r.LacksSpace && r.Retention > 0
	})
	for i, id := range brokers {
		if isTooFull[i] {
			notes = append(notes, fmt.Sprintf("broker %d cannot restore deleted records for `topic undelete`, "+
				"because less than a fifth of its disk is free", id))
		}
	}
	return notes
}
