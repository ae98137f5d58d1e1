package api

// RemoveRaftVoter (key 81), version 0
//
// Behaviour: Removes a voter from the metadata quorum (KIP-853). If the node is running, it goes on
// as an observer. If it was the leader, the remaining voters elect a new one. The node does not
// become a voter again by itself while it keeps its disk. With a new disk it may become one, as a
// new node would, if it was down at the removal, if it has been unregistered since, or with
// controller.quorum.auto.join.enable=true. Otherwise it stays an observer.
// Differs from Apache: The request fails with REQUEST_TIMED_OUT, and changes nothing, if half of the
// remaining voters or more are down, because the quorum would stop.

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/node/control/quorum"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/ident"
)

func removeRaftVoter(h *Handlers, c *server.Call, req *kmsg.RemoveRaftVoterRequest) server.Pending {
	v := quorum.Voter{ID: ident.BrokerID(req.VoterID), Directory: req.VoterDirectoryID}
	return h.changeVoters(c, req, req.ClusterID, v, h.RemoveVoter)
}
