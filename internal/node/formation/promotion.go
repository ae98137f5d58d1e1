package formation

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/formation"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/quorum"
	"github.com/moldau/moldau/internal/proto/wire"
)

const (
	// promotionInterval is the time between a candidate's requests.
	promotionInterval = 250 * time.Millisecond
	// candidateExpiry is how long after its last request a candidate counts as running.
	candidateExpiry = 8 * promotionInterval
)

// promoteRequest is the body of a PromoteVoter request. The result is true if the promotion is
// settled.
type promoteRequest struct {
	Sender    wire.Identity       `json:"sender"`
	Candidate formation.Replica   `json:"candidate"`
	Promotion formation.Promotion `json:"promotion"`
}

// RunPromotion asks the quorum's leader to make this node a voter, if that was decided when the node
// joined. It returns once the request is settled or ctx ends. It must follow Attach.
func (m *Manager) RunPromotion(ctx context.Context) {
	r, _ := m.current()
	if r.Promotion == formation.Never || !m.opt.Config.IsController() {
		return
	}
	req := promoteRequest{Sender: m.Identity(), Candidate: m.self(), Promotion: r.Promotion}
	for settled, warned := false, false; !settled; {
		if leader := m.attached().Quorum().Leader; leader != nil {
			err := m.call(ctx, m.controllers, seedOf(formation.Replica(*leader)), wire.PromoteVoter, req, &settled)
			if err != nil && ctx.Err() == nil && !warned {
				warned = true
				m.opt.Logger.Warn("cannot become a voter of the metadata quorum yet; retrying", "error", err)
			}
		}
		if !settled && env.Sleep(ctx, m.opt.Env.Clock, promotionInterval) != nil {
			return
		}
	}
	if r.Promotion == formation.Always {
		m.opt.Logger.Info("this node is now a voter of the metadata quorum")
	}
	r.Promotion = formation.Never
	if err := m.store(r); err != nil {
		m.opt.Logger.Error("cannot record the promotion; the node will ask to be a voter again at its next start", "error", err)
	}
}

// handlePromote changes the voters for one candidate at a time, so that concurrent candidates do not
// overfill the quorum.
func (m *Manager) handlePromote(ctx context.Context, req promoteRequest) (settled bool, err error) {
	cluster := m.attached()
	switch {
	case cluster == nil:
		return false, errStarting
	case !req.Sender.SameCluster(m.Identity()):
		return false, errors.New("wrong cluster ID")
	}
	select {
	case m.changing <- struct{}{}:
		defer func() { <-m.changing }()
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
	now := m.opt.Env.Clock.Now()
	m.candidates[req.Candidate.Directory] = now
	maps.DeleteFunc(m.candidates, func(_ moldau.DirectoryID, asked time.Time) bool { return now.Sub(asked) > candidateExpiry })
	status := cluster.Quorum()
	if !status.Leading {
		return false, quorum.ErrNotLeader
	}
	switch change := formation.NextVoterChange(votersOf(status), req.Candidate, req.Promotion, len(m.candidates)-1); {
	case change.Remove != nil:
		m.opt.Logger.Warn("replacing a voter of the metadata quorum whose node has a new disk", "node_id", req.Candidate.ID,
			"old_directory_id", change.Remove.Directory, "directory_id", req.Candidate.Directory)
		return false, cluster.Raft().RemoveVoter(ctx, change.Remove.Directory)
	case change.Add:
		if err := cluster.Raft().AddVoter(ctx, quorum.Voter(req.Candidate)); err != nil {
			return false, err
		}
	case !change.Settled:
		return false, nil
	}
	delete(m.candidates, req.Candidate.Directory)
	return true, nil
}

func votersOf(status quorum.Status) []formation.Replica {
	var voters []formation.Replica
	for _, v := range status.Voters {
		voters = append(voters, formation.Replica(v.Voter))
	}
	return voters
}
