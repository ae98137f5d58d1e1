package api

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/wire"
)

// leaderOf returns a partition's current leader and that broker's endpoint on listener l (W-8). It
// returns false if there is no such partition, leader or endpoint.
func leaderOf(im *metadata.Image, l *server.Listener, topic *metadata.Topic, index int32) (wire.CurrentLeader, wire.NodeEndpoint, bool) {
	if topic == nil || index < 0 || int(index) >= len(topic.Partitions) {
		return wire.CurrentLeader{}, wire.NodeEndpoint{}, false
	}
	state := topic.Partitions[index]
	node := im.Broker(state.Leader)
	if node == nil {
		return wire.CurrentLeader{}, wire.NodeEndpoint{}, false
	}
	addr, ok := node.Endpoint(l.Name)
	if !ok {
		return wire.CurrentLeader{}, wire.NodeEndpoint{}, false
	}
	endpoint := wire.NodeEndpoint{ID: node.ID, Host: addr.Host, Port: int32(addr.Port)}
	if node.Rack != nil {
		endpoint.Rack = *node.Rack
	}
	return wire.CurrentLeader{ID: state.Leader, Epoch: state.LeaderEpoch}, endpoint, true
}

// leaderCode returns the error code for a partition whose leader is unavailable or has no endpoint
// on the caller's listener, or None (W-8).
func leaderCode(im *metadata.Image, c *server.Call, p *metadata.Partition) moldau.Code {
	leader := im.Broker(p.Leader)
	if leader == nil || leader.Fenced {
		return moldau.LeaderNotAvailable
	}
	if _, ok := leader.Endpoint(c.Listener.Name); ok {
		return moldau.None
	}
	if c.Version < 6 {
		return moldau.LeaderNotAvailable
	}
	return moldau.ListenerNotFound
}
