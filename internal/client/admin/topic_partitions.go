package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/proto/ident"
)

// CheckAddPartitions returns the error with which AddPartitions refuses topics before anything is sent.
func CheckAddPartitions(topics []string) error {
	i := slices.IndexFunc(topics, ident.IsInternalTopic)
	if i < 0 {
		return nil
	}
	return &Error{Message: fmt.Sprintf("cannot add partitions to %s: "+
		"its coordinators would look for the state of groups or transactions in the wrong ones", topics[i])}
}

// FindGrowingTopicsWithRecords returns those of the topics that have records and fewer than total partitions.
func (cl *Client) FindGrowingTopicsWithRecords(ctx context.Context, topics []string, total int) (growing []string) {
	for _, d := range cl.findTopicsWithRecords(ctx, topics) {
		if len(d.Partitions) < total && !d.IsInternal { // AddPartitions refuses an internal one
			growing = append(growing, d.Topic)
		}
	}
	return growing
}

// AddPartitions raises the number of partitions of each topic to total. A front end first shows what
// FindMovedKeys and FindGrowthConflicts of package ownership return.
func (cl *Client) AddPartitions(ctx context.Context, topics []string, total int) error {
	if err := CheckAddPartitions(topics); err != nil {
		return err
	}
	responses, err := cl.Kadm.UpdatePartitions(ctx, total, topics...)
	if err != nil {
		return TranslateFor(err, topics[0])
	}
	cl.AwaitPropagation(ctx)
	return partitionErrors(responses)
}

// ValidatePartitions returns the error with which the cluster would refuse AddPartitions.
func (cl *Client) ValidatePartitions(ctx context.Context, topics []string, total int) error {
	responses, err := cl.Kadm.ValidateUpdatePartitions(ctx, total, topics...)
	return cmp.Or(TranslateFor(err, topics[0]), partitionErrors(responses))
}

func partitionErrors(responses kadm.CreatePartitionsResponses) error {
	var errs []error
	for _, r := range responses.Sorted() {
		errs = append(errs, TranslateError(r.Err, r.Topic, r.ErrMessage))
	}
	return errors.Join(errs...)
}
