package memory

import (
	"context"
	"maps"
	"slices"
	"strconv"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// group has at most one member. A new member replaces the old one, as if its session had expired.
type group struct {
	offsets    map[moldau.TopicPartition]cluster.Offset
	member     string
	generation int32
	members    int                       // that have ever joined; it numbers their IDs
	described  cluster.MemberDescription // the member's subscription and assignment
}

func (c *Cluster) group(name string) *group {
	g := c.mu.groups[name]
	if g == nil {
		g = &group{offsets: make(map[moldau.TopicPartition]cluster.Offset)}
		c.mu.groups[name] = g
	}
	return g
}

// Groups lists every group that a request has named.
func (c *Cluster) Groups(ctx context.Context) (names []string, err error) {
	err = c.serve(ctx, "ListGroups", func() error {
		names = slices.Collect(maps.Keys(c.mu.groups))
		return nil
	})
	return names, err
}

// EditOffsets lets edit change each committed offset of a group, as a tool would. An offset that
// becomes negative is deleted.
func (c *Cluster) EditOffsets(name string, edit func(o *cluster.Offset)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	offsets := c.group(name).offsets
	for p, o := range offsets {
		edit(&o)
		offsets[p] = o
		if o.Offset < 0 {
			delete(offsets, p)
		}
	}
}

// ExpireOffsets deletes a group's offsets, as a broker does after offsets.retention.minutes.
func (c *Cluster) ExpireOffsets(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.group(name).offsets)
}

func (g *group) commit(offsets []cluster.Offset) {
	for _, o := range offsets {
		g.offsets[o.TopicPartition] = o
	}
}

func (g *group) validateMember(by cluster.Member) error {
	if by.ID != g.member {
		return cluster.ErrorFor(errcode.UnknownMemberID, "validate member of group %s", by.Group)
	}
	if by.Generation != g.generation {
		return cluster.ErrorFor(errcode.IllegalGeneration, "validate member of group %s", by.Group)
	}
	return nil
}

// Offsets returns the committed offsets, or a retriable error if a transaction has pending ones
// (KIP-447).
func (c *Cluster) Offsets(
	ctx context.Context, name string, partitions []moldau.TopicPartition,
) (all []cluster.Offset, err error) {
	err = c.serve(ctx, "OffsetFetch", func() error {
		for _, p := range c.mu.producers {
			for _, o := range p.offsets[name] {
				for _, one := range partitions {
					if o.TopicPartition == one {
						return cluster.ErrorFor(errcode.UnstableOffsetCommit, "fetch offset of %v", one)
					}
				}
			}
		}
		for _, p := range partitions {
			o, ok := c.group(name).offsets[p]
			if !ok {
				o = cluster.Offset{Position: cluster.At(p, -1)} // no committed offset
			}
			all = append(all, o)
		}
		return nil
	})
	return all, err
}

// AllOffsets returns the committed offsets and ignores pending transactions.
func (c *Cluster) AllOffsets(ctx context.Context, name string) (all []cluster.Offset, err error) {
	err = c.serve(ctx, "OffsetFetch", func() error {
		all = slices.Collect(maps.Values(c.group(name).offsets))
		return nil
	})
	return all, err
}

// Join makes the caller the group's only member and its leader.
func (c *Cluster) Join(ctx context.Context, r cluster.JoinRequest) (joined cluster.Joined, err error) {
	err = c.serve(ctx, "JoinGroup", func() error {
		g := c.group(r.Group)
		if r.ID == "" {
			g.members++
			g.described.Assignment = cluster.Assignment{} // it was that of the previous member
			r.ID = "member-" + strconv.Itoa(g.members)
		} else if r.ID != g.member {
			return cluster.ErrorFor(errcode.UnknownMemberID, "join group %s", r.Group)
		}
		g.member = r.ID
		g.generation++
		g.described.Subscription = cluster.Subscription{
			ID:         r.ID,
			Generation: r.Generation,
			Owned:      r.Owned,
			UserData:   r.UserData,
		}
		joined = cluster.Joined{
			Member:  r.Member,
			Leader:  true,
			Members: []cluster.Subscription{g.described.Subscription},
		}
		joined.Generation = g.generation
		return nil
	})
	return joined, err
}

// Sync returns the caller's own entry of assignments.
func (c *Cluster) Sync(
	ctx context.Context, by cluster.Member, assignments map[string]cluster.Assignment,
) (own cluster.Assignment, err error) {
	err = c.serve(ctx, "SyncGroup", func() error {
		g := c.group(by.Group)
		if err := g.validateMember(by); err != nil {
			return err
		}
		own = assignments[by.ID]
		g.described.Assignment = own
		return nil
	})
	return own, err
}

// Members describes the only member, if there is one.
func (c *Cluster) Members(ctx context.Context, name string) (all []cluster.MemberDescription, err error) {
	err = c.serve(ctx, "DescribeGroups", func() error {
		if g := c.group(name); g.member != "" {
			all = []cluster.MemberDescription{g.described}
		}
		return nil
	})
	return all, err
}

// Heartbeat fails if the member ID or generation is not current.
func (c *Cluster) Heartbeat(ctx context.Context, by cluster.Member) error {
	return c.serve(ctx, "Heartbeat", func() error { return c.group(by.Group).validateMember(by) })
}

// Leave ends the membership.
func (c *Cluster) Leave(ctx context.Context, by cluster.Member, _ string) error {
	return c.serve(ctx, "LeaveGroup", func() error {
		g := c.group(by.Group)
		if err := g.validateMember(by); err != nil {
			return err
		}
		g.member = ""
		return nil
	})
}

var _ cluster.Cluster = (*Cluster)(nil)
