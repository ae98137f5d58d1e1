package cluster

import (
	"context"
	"fmt"
	"slices"

	"github.com/moldau/moldau/internal/core/formation"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/quorum"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/schema"
)

// Self returns this node's replica of the metadata log. It is set by Open.
func (c *Metadata) Self() quorum.Voter { return c.self }

// Membership returns the voters and their seats as this node knows them.
func (c *Metadata) Membership() formation.Quorum {
	q := formation.Quorum{Seats: formation.Seats(c.Committed())}
	for _, v := range c.Quorum().Voters {
		q.Voters = append(q.Voters, formation.Replica(v.Voter))
	}
	return q
}

// SetSeat records the seat of a node and waits for the commit. It returns the errors of Change, or
// quorum.ErrUnknownOutcome if ctx ends first.
func (c *Metadata) SetSeat(ctx context.Context, id ident.BrokerID, seat formation.Seat) error {
	done := make(chan error, 1)
	decide := func(head *metadata.Image) []schema.Record { return formation.SetSeat(head, id, seat) }
	c.Change(decide, func(err error) { done <- err })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", quorum.ErrUnknownOutcome, context.Cause(ctx))
	}
}

// RemoveVoter removes a voter at an operator's request. It first records that the removal is
// deliberate, so that the node is not promoted again. It returns the errors of quorum.RemoveVoter.
func (c *Metadata) RemoveVoter(ctx context.Context, v quorum.Voter) error {
	voters := c.Quorum().Voters
	i := slices.IndexFunc(voters, func(w quorum.VoterStatus) bool { return w.ID == v.ID && w.Directory == v.Directory })
	if i < 0 {
		return fmt.Errorf("%w: node %d with directory %s", quorum.ErrVoterNotFound, v.ID, v.Directory)
	}
	if err := c.SetSeat(ctx, v.ID, formation.SeatAfterRemoval(!voters[i].Responding)); err != nil {
		return err
	}
	return c.Raft().RemoveVoter(ctx, v.Directory)
}

// Replicas returns the voters of the metadata quorum, and the observers that fetch from this node.
func (c *Metadata) Replicas() (ids []ident.BrokerID) {
	for _, replica := range slices.Concat(c.Quorum().Voters, c.Raft().Observers()) {
		ids = append(ids, replica.ID)
	}
	return ids
}
