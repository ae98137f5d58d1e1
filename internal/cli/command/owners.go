package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/client/ownership"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// Purpose says what a command does with the topics that a pattern matches, and so which it leaves out.
type Purpose int

// The purposes.
const (
	// ToRead leaves out the internal topics, which `topic list` hides.
	ToRead Purpose = iota
	// ToChange also leaves out the topics that may be internal.
	ToChange
	// ToSafeguard is for changes that leave the records alone, and that all of a user's data needs, such
	// as more replicas. It leaves out only the cluster's topics, which the brokers look after.
	ToSafeguard
)

// findOwners asks the cluster only for what decides about a topic.
func (p Purpose) findOwners(ctx context.Context, cl *Client, topics []string) ownership.Owners {
	if p == ToSafeguard { // also during an outage, when groups cannot be read
		return ownership.FindByName(topics)
	}
	query := ownership.Query{Topics: topics, ForChange: p == ToChange, WithQueues: p == ToChange}
	return ownership.Find(ctx, cl.Admin, query)
}

func (p Purpose) leavesOut(o ownership.Owner) bool {
	switch p {
	case ToSafeguard:
		return o.Kind == ownership.Cluster
	case ToChange:
		return o.IsInternal || o.IsDoubtful
	default:
		return o.IsInternal
	}
}

// LeaveOutOwned returns topics without those that a pattern must not select, and reports these. It also
// returns the owners of all.
func (c *CLI) LeaveOutOwned(
	ctx context.Context, cl *Client, topics []string, purpose Purpose,
) ([]string, ownership.Owners) {
	owners := purpose.findOwners(ctx, cl, topics)
	var selected, leftOut []string
	for _, topic := range topics {
		if purpose.leavesOut(owners.Topics[topic]) {
			leftOut = append(leftOut, topic)
		} else {
			selected = append(selected, topic)
		}
	}
	for _, s := range ownership.GroupByOwner(leftOut, owners.Topics) {
		if s.Owner.IsDoubtful {
			fmt.Fprintf(c.Stderr, "left out what may belong to %v: %v\n", s.Owner, s)
		} else {
			count := humanize.Plural(int64(len(s.Names)), "internal topic")
			fmt.Fprintf(c.Stderr, "left out %s of %v\n", count, s.Owner)
		}
	}
	c.WarnOfUnknownOwners(owners)
	return selected, owners
}

// WarnOfUnknownOwners says why some internal topics may not have been recognized.
func (c *CLI) WarnOfUnknownOwners(owners ownership.Owners) {
	if err := owners.Unread[ownership.Application]; err != nil {
		fmt.Fprintf(c.Stderr, "warning: cannot tell what belongs to streams applications: %s\n", Printable(err.Error()))
	}
}

// Breaking holds the value of --allow-breaking, which --yes does not imply.
type Breaking struct{ Applications []string }

// AddFlag adds --allow-breaking.
func (b *Breaking) AddFlag(cmd *cobra.Command) {
	cmd.Flags().StringSliceVar(&b.Applications, "allow-breaking", nil,
		"streams applications or pipes whose state the change may make unusable")
}

// CheckConflicts returns an error if a conflict needs a consent that the flag does not give. Otherwise it
// warns of the conflicts that need none.
func (c *CLI) CheckConflicts(conflicts []ownership.Conflict, flag Breaking) error {
	var refusals []error
	for _, conflict := range conflicts {
		refusals = append(refusals, conflict.Check(flag.Applications))
	}
	if err := errors.Join(refusals...); err != nil {
		return err
	}
	for _, conflict := range slices.DeleteFunc(slices.Clone(conflicts), ownership.Conflict.NeedsConsent) {
		text := Printable(conflict.Risk)
		if conflict.Remedy != "" {
			text += "; " + c.AddFlagsToSuggestions(conflict.Remedy)
		}
		fmt.Fprintln(c.Stderr, "warning:", text)
	}
	return nil
}

// NoPreview is the preview of a question whose subject has already been shown.
func NoPreview(io.Writer) {}
