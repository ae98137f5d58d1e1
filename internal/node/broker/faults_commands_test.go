//go:build synctests

package broker

import (
	"context"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/admin"
)

// maybeElect runs `moldau cluster elect`, usually without the faulty node. Giving up only that node
// must lose nothing, whichever nodes are running.
func (r *diskRun) maybeElect() {
	if r.rand.IntN(4) > 0 {
		return
	}
	var o admin.ElectOptions
	if r.rand.IntN(4) > 0 {
		o.Without = []int32{int32(r.faulty)}
	}
	r.elect(o)
}

func (r *faultRun) elect(o admin.ElectOptions) {
	err := r.withAdmin(func(ctx context.Context, cl *admin.Client) error {
		elections, err := cl.Elect(ctx, o)
		elections = slices.DeleteFunc(elections, func(e admin.Election) bool { return e.Error != "" })
		r.logf("cluster elect without %v: %v", o.Without, elections)
		return err
	})
	if err != nil {
		r.logf("cluster elect: %v", err)
	}
}

// maybeReplaceVoter runs `moldau cluster remove-voter` and `add-voter` for the faulty node.
func (r *diskRun) maybeReplaceVoter() {
	if !slices.Contains(r.voters, r.faulty) || r.rand.IntN(3) > 0 {
		return
	}
	id := int32(r.faulty)
	err := r.withAdmin(func(ctx context.Context, cl *admin.Client) error { return cl.RemoveVoter(ctx, id) })
	r.logf("cluster remove-voter %d: %v", id, err)
	r.pause(10 * time.Second)
	r.maybeRestartFaultyNode()
	r.eventually(func() error {
		r.launchStopped()
		return r.withAdmin(func(ctx context.Context, cl *admin.Client) error {
			quorum, err := cl.Quorum(ctx)
			isVoter := func(m admin.QuorumMember) bool { return m.Node == id && m.IsVoter() }
			if err != nil || slices.ContainsFunc(quorum.Members, isVoter) {
				return err
			}
			r.logf("cluster add-voter %d", id)
			return cl.AddVoter(ctx, id)
		})
	})
}
