package formation

import (
	"github.com/moldau/moldau"
)

// Promotion says whether a node that has joined a cluster as an observer asks to become a voter. The
// node stores it and resets it to Never once the request is settled, so an operator's later removal
// of the voter is final.
type Promotion string

// The promotions.
const (
	Never Promotion = ""
	// IfNeeded fills the quorum up to AutoVoters.
	IfNeeded Promotion = "if-needed"
	// Always adds the node, in place of an earlier voter with its node ID if there is one.
	Always Promotion = "always"
)

// AutoVoters is the size up to which the quorum grows with nodes that were added with --join.
const AutoVoters = 3

// Joiner describes a node that is about to join an existing cluster.
type Joiner struct {
	ID           moldau.BrokerID
	IsController bool
	IsSeed       bool  // the configuration names the node as an initial controller
	UsesJoin     bool  // the node was started with --join
	AutoJoin     *bool // controller.quorum.auto.join.enable; nil if unset
}

// ChoosePromotion returns the promotion of a joining node, given the report of the quorum's leader.
func ChoosePromotion(j Joiner, leader *Report) Promotion {
	switch {
	case !j.IsController:
		return Never
	case hasID(leader.Voters, j.ID): // the voter's disk was replaced
		return Always
	case j.AutoJoin != nil && *j.AutoJoin:
		return Always
	case hasID(leader.Founders, j.ID): // an operator has removed the voter
		return Never
	case j.IsSeed:
		return Always
	case j.UsesJoin && j.AutoJoin == nil:
		return IfNeeded
	}
	return Never
}

// VoterChange is the next step towards a promotion. The zero value means that the node must ask
// again later.
type VoterChange struct {
	Remove  *Replica // remove this voter, then decide again
	Add     bool     // add the candidate
	Settled bool     // the candidate is a voter, or is not needed
}

// NextVoterChange returns what the quorum's leader does for a candidate. otherCandidates is the
// number of other running nodes that are asking for a promotion.
//
// A sole voter is joined only by two candidates together. Two voters both have to run, so they
// would make the quorum less available than one.
func NextVoterChange(voters []Replica, candidate Replica, p Promotion, otherCandidates int) VoterChange {
	if p == Never || HasDirectory(voters, candidate.Directory) {
		return VoterChange{Settled: true}
	}
	for _, v := range voters {
		if v.ID == candidate.ID {
			// The old entry can never vote again. Removing it first keeps the majority small.
			return VoterChange{Remove: &v}
		}
	}
	switch {
	case p == Always:
		return VoterChange{Add: true}
	case len(voters) >= AutoVoters:
		return VoterChange{Settled: true}
	}
	return VoterChange{Add: len(voters)+1+otherCandidates >= AutoVoters}
}
