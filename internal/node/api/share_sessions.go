package api

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	coreshare "github.com/moldau/moldau/internal/core/share"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/node/share"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

const (
	shareMemberIDMax = 36        // bytes (G-50)
	shareGroupIDMax  = 1<<15 - 1 // bytes; the key of the group's records cannot hold more
)

// newShareRequest validates and authorizes the fields that ShareFetch and ShareAcknowledge have in
// common.
func (h *Handlers) newShareRequest(
	c *server.Call, group, member *string, epoch int32, tags *kmsg.Tags,
) (request *share.Request, code errcode.Code, message string) {
	if group == nil || len(*group) > shareGroupIDMax {
		return nil, errcode.InvalidRequest, "the group ID is missing or too long"
	}
	// This checks that share groups are enabled, the permission, and the group ID.
	if outcome := h.admitShareGroup(c, access.Read, *group); outcome.Code != errcode.None {
		return nil, outcome.Code, outcome.Message
	}
	if member == nil || *member == "" || len(*member) > shareMemberIDMax {
		return nil, errcode.InvalidRequest, fmt.Sprintf("the member ID must have 1 to %d characters", shareMemberIDMax)
	}
	// MayRead outlives c, which the connection reuses, so it works on copies.
	action := actionOf(c, access.Read, access.Topic, "" /* name */)
	key := c.Key
	request = &share.Request{
		Group:      *group,
		Member:     *member,
		Epoch:      epoch,
		Connection: c.Peer,
		Terms:      coreshare.LockTerms{Holder: fmt.Sprintf("%.100s at %s", c.ClientID, c.Peer.Remote)},
		MayRead: func(topic string) bool {
			action.Name = topic
			return h.authorizeAction(action, key)
		},
		Acknowledgements: make(map[share.PartitionID][]coreshare.Acknowledgement),
	}
	if err := addLockTerms(request, wire.TaggedField(tags, wire.LockTermsTag)); err != nil {
		return nil, errcode.InvalidRequest, "the lock terms are malformed"
	}
	addOutcome(request, tags)
	return request, errcode.None, ""
}

// failureBytesMax limits the text that a partition holds for each record that awaits its dead letter.
const failureBytesMax = 256

// addOutcome adds what `queue work` says about the records that it does not accept.
func addOutcome(request *share.Request, tags *kmsg.Tags) {
	if ms := wire.TaggedField(tags, wire.PostponeTag); len(ms) == 4 {
		request.IsPostponement = true
		request.ReleaseDelay = new(time.Duration(binary.BigEndian.Uint32(ms)) * time.Millisecond)
	}
	failure := wire.TaggedField(tags, wire.FailureTag)
	request.Failure = strings.ToValidUTF8(string(failure[:min(len(failure), failureBytesMax)]), "")
}

func addLockTerms(request *share.Request, encoded []byte) error {
	if encoded == nil || request.Epoch != wire.NoShareSession {
		return nil
	}
	var terms wire.LockTerms
	if err := json.Unmarshal(encoded, &terms); err != nil {
		return err
	}
	request.IsRenewing = true
	request.Terms.Duration = time.Duration(terms.LockMs) * time.Millisecond
	request.Terms.Holder = fmt.Sprintf("%.100s through %s", terms.Client, request.Terms.Holder)
	if terms.DelayMs != nil {
		request.ReleaseDelay = new(time.Duration(*terms.DelayMs) * time.Millisecond)
	}
	return nil
}

// beginShareRequest starts a request, whose session may belong to this connection from now on.
func (h *Handlers) beginShareRequest(c *server.Call, request *share.Request) (*share.Operation, errcode.Code) {
	if request.Epoch == wire.NoShareSession {
		return h.Shares.Begin(request)
	}
	connection := request.Connection
	c.OnClose(func() { h.Shares.Disconnect(connection) }) // replaces that of an earlier request
	operation, code := h.Shares.Begin(request)
	if code == errcode.None && operation.Settings().IsQueue {
		c.AllowIdle(operation.LockDuration()) // closing the connection would take a long job from its worker
	}
	return operation, code
}

// waitUntilClosed returns a function that waits until the operation is complete or the connection
// closes.
func waitUntilClosed(operation *share.Operation) func(closed <-chan struct{}) {
	return func(closed <-chan struct{}) { operation.Wait(server.ContextUntil(closed)) }
}

// shareLeaderHint names the leader in a result that has NOT_LEADER_OR_FOLLOWER, and adds its
// endpoint (KIP-951). Other results name none, because franz-go takes any leader for a move.
func (h *Handlers) shareLeaderHint(
	client *server.Peer, r *share.Result, endpoints []wire.NodeEndpoint,
) (wire.CurrentLeader, []wire.NodeEndpoint) {
	var leader *wire.CurrentLeader
	if r.Code == errcode.NotLeaderOrFollower || r.AckCode == errcode.NotLeaderOrFollower {
		leader, endpoints = h.leaderHint(client, r.Topic, r.Index, endpoints)
	}
	if leader == nil {
		return wire.CurrentLeader{ID: ident.NoBroker, Epoch: ident.NoEpoch}, endpoints
	}
	return *leader, endpoints
}

// loadSharePartitions serves the private request with which a share coordinator has this broker load
// share partitions whose stored state has work to do, even if no member fetches.
func loadSharePartitions(h *Handlers, c *server.Call) server.Pending {
	if err := h.Shares.ServeLoad(c.Body); err != nil {
		return server.CloseConnection(fmt.Errorf("malformed %s request: %w", c.Key, err))
	}
	return server.Now(func(*server.Reply) {})
}

// notifyQueues serves the private request in which another broker sends its news about queues.
func notifyQueues(h *Handlers, c *server.Call) server.Pending {
	if err := h.Shares.ServeNotices(c.Body); err != nil {
		return server.CloseConnection(fmt.Errorf("malformed %s request: %w", c.Key, err))
	}
	return server.Now(func(*server.Reply) {})
}
