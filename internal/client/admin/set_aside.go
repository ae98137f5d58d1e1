package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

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

// ListSetAside asks every broker for the records that it has set aside.
func (cl *Client) ListSetAside(ctx context.Context) (SetAsideList, error) {
	list := SetAsideList{Logs: []wire.SetAside{}, Unasked: []int32{}}
	// A survey has the metadata and the outcome of a probe of each broker.
	s, err := cl.survey(ctx)
	if err != nil {
		return list, err
	}
	defer s.close()
	for _, b := range s.brokers {
		if !slices.Contains(s.responding(), b.ID) {
			list.Unasked = append(list.Unasked, b.ID)
			continue
		}
		logs, err := CallBroker(ctx, cl, b.ID, adminop.ListSetAside, adminop.None{})
		if err != nil && !errors.Is(err, adminop.ErrUnsupported) { // Apache Kafka sets nothing aside
			return list, err
		}
		list.Logs = append(list.Logs, logs...)
	}
	return list, nil
}

// DeleteSetAside deletes records that were set aside, for good.
func (cl *Client) DeleteSetAside(ctx context.Context, s wire.SetAside) error {
	_, err := CallBroker(ctx, cl, s.Broker, adminop.DeleteSetAside, wire.SetAsideRequest{Name: s.Name})
	return err
}

// ReadSetAside calls fn with each readable batch of s, in the order of their offsets. The first
// batches may lie below s.From, the first offset that was removed from the partition. It returns a
// description of each damaged range that it has skipped, and calls onDamage, which may be nil, in
// the place of its batches.
func (cl *Client) ReadSetAside(
	ctx context.Context, s wire.SetAside, onDamage func(), fn func(record.Batch) error,
) (damage []string, err error) {
	for at := new(wire.SegmentPosition); at != nil; {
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
