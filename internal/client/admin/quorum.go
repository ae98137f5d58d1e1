package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// VotersMin is the smallest quorum that tolerates a failure.
const VotersMin = 3

// Quorum describes the nodes that replicate the cluster metadata (KIP-595).
type Quorum struct {
	Leader        int32          `json:"leader"`
	Epoch         int32          `json:"epoch"`
	HighWatermark int64          `json:"highWatermark"`
	Members       []QuorumMember `json:"members"` // voters first, each sorted by node ID
	// FailuresTolerated is the number of responding voters that may fail before the quorum stops.
	FailuresTolerated int `json:"failuresTolerated"`
}

// HasVoter reports whether node is one of the voters.
func (q Quorum) HasVoter(node int32) bool {
	return slices.ContainsFunc(q.Members, func(m QuorumMember) bool { return m.Node == node && m.IsVoter() })
}

// hasRecentContact reports whether the leader has heard from a node within contactAgeMax, a second.
// That is stricter than isLive, because it serves to vouch for a broker that this client cannot
// reach.
func (q Quorum) hasRecentContact(node int32) bool {
	return slices.ContainsFunc(q.Members, func(m QuorumMember) bool {
		return m.Node == node && m.SilentMs != nil && *m.SilentMs <= contactAgeMax.Milliseconds()
	})
}

// QuorumMember is a voter or an observer, as the leader sees it.
type QuorumMember struct {
	Node      int32             `json:"nodeId"`
	Directory ident.DirectoryID `json:"directoryId"`
	Role      string            `json:"role"`              // leader, voter or observer
	Address   string            `json:"address,omitempty"` // host:port of a voter
	// Lag is the number of committed entries that the member lacks, and SilentMs the time since the
	// leader last heard from it. Both are nil if the leader has never heard from it.
	Lag      *int64 `json:"lag"`
	SilentMs *int64 `json:"silentMs"`
}

// IsVoter reports whether the member takes part in elections.
func (m QuorumMember) IsVoter() bool { return m.Role != "observer" }

// IsLive reports whether the leader has heard from the member within voterSilenceMax, after which
// a member counts as down.
func (m QuorumMember) IsLive() bool {
	return m.SilentMs != nil && *m.SilentMs <= voterSilenceMax.Milliseconds()
}

// quorumTimeout limits the wait for a leader. An election takes far less.
const quorumTimeout = 4500 * time.Millisecond

// ErrNoQuorum means that the metadata quorum has no leader.
var ErrNoQuorum = errors.New("the metadata quorum has no leader")

// Quorum describes the metadata quorum. If it has no leader, the error wraps ErrNoQuorum.
func (cl *Client) Quorum(ctx context.Context) (Quorum, error) {
	// The seed is the first bootstrap broker, which is known to have responded.
	return describeQuorum(ctx, cl.seed(), quorumTimeout)
}

func describeQuorum(ctx context.Context, broker *kgo.Broker, timeout time.Duration) (Quorum, error) {
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	req := kmsg.NewPtrDescribeQuorumRequest()
	// A private tagged field limits the broker's wait for an active controller.
	wire.SetQuorumWait(req, timeout*2/3) // so that the broker's explanation arrives in time
	req.Topics = []kmsg.DescribeQuorumRequestTopic{
		{Topic: "__cluster_metadata", Partitions: make([]kmsg.DescribeQuorumRequestTopicPartition, 1)},
	}
	resp, err := req.RequestWith(limited, broker)
	reason := ErrNoQuorum.Error()
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
		if resp.ErrorMessage != nil {
			if _, detail, ok := strings.Cut(*resp.ErrorMessage, reason); ok {
				reason += detail // Moldau names the unreachable voters
			}
		}
	}
	if err == nil && (len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1) {
		return Quorum{}, errors.New("the DescribeQuorum response does not describe the metadata log")
	}
	if err == nil {
		err = kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
	}
	isUnanswered := err != nil && (limited.Err() != nil || kerr.IsRetriable(err))
	// Unless the caller has given up, a timeout or a retriable error means that there is no leader.
	if isUnanswered && ctx.Err() == nil {
		return Quorum{}, &Error{
			Message: "partition leaders and topics cannot change: " + reason,
			Hint:    "a majority of the controllers must be running and reach each other",
			Err:     ErrNoQuorum,
		}
	}
	if err != nil {
		return Quorum{}, Translate(err)
	}
	return newQuorum(resp), nil
}

func newQuorum(resp *kmsg.DescribeQuorumResponse) Quorum {
	p := resp.Topics[0].Partitions[0]
	q := Quorum{Leader: p.LeaderID, Epoch: p.LeaderEpoch, HighWatermark: p.HighWatermark}
	addresses := map[int32]string{}
	for _, n := range resp.Nodes {
		if len(n.Listeners) > 0 {
			addresses[n.NodeID] = net.JoinHostPort(n.Listeners[0].Host, strconv.Itoa(int(n.Listeners[0].Port)))
		}
	}
	var now int64 // on the leader's clock: it reports itself as heard from now
	for _, v := range p.CurrentVoters {
		now = max(now, v.LastFetchTimestamp)
	}
	add := func(role string, states []kmsg.DescribeQuorumResponseTopicPartitionReplicaState) {
		slices.SortFunc(states, func(a, b kmsg.DescribeQuorumResponseTopicPartitionReplicaState) int {
			return cmp.Compare(a.ReplicaID, b.ReplicaID)
		})
		for _, s := range states {
			m := QuorumMember{Node: s.ReplicaID, Directory: s.ReplicaDirectoryID, Role: role}
			if m.IsVoter() {
				m.Address = addresses[m.Node]
			}
			if m.IsVoter() && m.Node == q.Leader {
				m.Role = "leader"
			}
			if s.LastFetchTimestamp >= 0 {
				m.Lag = new(max(q.HighWatermark-s.LogEndOffset, 0))
				m.SilentMs = new(max(now-s.LastFetchTimestamp, 0))
			}
			q.Members = append(q.Members, m)
		}
	}
	add("voter", p.CurrentVoters)
	add("observer", p.Observers)
	q.FailuresTolerated = q.countFailuresTolerated()
	return q
}

// findMember returns the voter or the observer with a node ID.
func (cl *Client) findMember(ctx context.Context, node int32, wantVoter bool) (QuorumMember, error) {
	q, err := cl.Quorum(ctx)
	if err != nil {
		return QuorumMember{}, err
	}
	matches := slices.DeleteFunc(slices.Clone(q.Members), func(m QuorumMember) bool {
		return m.Node != node || m.IsVoter() != wantVoter
	})
	// After a node's disk is replaced, the leader also lists its former directory ID for some
	// minutes, so the live entry is preferred.
	if i := slices.IndexFunc(matches, QuorumMember.IsLive); i >= 0 {
		return matches[i], nil
	}
	if len(matches) > 0 {
		return matches[0], nil
	}
	var message string
	switch {
	case wantVoter:
		message = fmt.Sprintf("node %d is not a voter", node)
	case slices.ContainsFunc(q.Members, func(m QuorumMember) bool { return m.Node == node }):
		message = fmt.Sprintf("node %d is already a voter", node)
	default:
		message = fmt.Sprintf("node %d is not running as an observer of the metadata quorum", node)
	}
	return QuorumMember{}, &Error{Message: message, Hint: "list voters and observers with: moldau cluster quorum"}
}

// AddVoter makes a running observer a voter (KIP-853). The request names no listeners, because Moldau
// uses the address that the node advertises. Apache Kafka rejects such a request.
func (cl *Client) AddVoter(ctx context.Context, node int32) error {
	m, err := cl.findMember(ctx, node, false /* wantVoter */)
	if err != nil {
		return err
	}
	req := kmsg.NewPtrAddRaftVoterRequest()
	req.VoterID, req.VoterDirectoryID = node, m.Directory
	resp, err := req.RequestWith(ctx, cl.Kafka)
	if err != nil {
		return Translate(err)
	}
	return nodeError("add voter", node, resp.ErrorCode, resp.ErrorMessage)
}

// RemoveVoter removes a node from the voters (KIP-853). If it is running, it becomes an observer.
func (cl *Client) RemoveVoter(ctx context.Context, node int32) error {
	m, err := cl.findMember(ctx, node, true /* wantVoter */)
	if err != nil {
		return err
	}
	req := kmsg.NewPtrRemoveRaftVoterRequest()
	req.VoterID, req.VoterDirectoryID = node, m.Directory
	resp, err := req.RequestWith(ctx, cl)
	if err != nil {
		return Translate(err)
	}
	return nodeError("remove voter", node, resp.ErrorCode, resp.ErrorMessage)
}

// UnregisterBroker removes the registration of a broker that has stopped for good. It rejects a
// broker that is still live. Unless force is true, it also rejects one that has replicas or is a voter.
func (cl *Client) UnregisterBroker(ctx context.Context, broker int32, force bool) error {
	q, err := cl.Quorum(ctx)
	// force overrides every error but a missing leader, for which the request would wait much
	// longer.
	if errors.Is(err, ErrNoQuorum) || (err != nil && !force) {
		return err
	}
	meta, err := cl.Kadm.Metadata(ctx)
	if err != nil {
		return Translate(err)
	}
	if slices.Contains(meta.Brokers.NodeIDs(), broker) {
		return &Error{
			Message: fmt.Sprintf("broker %d is running", broker),
			Hint:    fmt.Sprintf("run 'moldau cluster decommission %d', and then stop it", broker),
		}
	}
	if !force {
		// The metadata omits the topics that the user may not describe, and their replicas with
		// them.
		if err := cmp.Or(checkUnused(broker, meta.Topics, q), cl.CheckAllTopicsVisible(ctx)); err != nil {
			return err
		}
	}
	req := kmsg.NewPtrUnregisterBrokerRequest()
	req.BrokerID = broker
	resp, err := req.RequestWith(ctx, cl)
	if err != nil {
		return Translate(err)
	}
	return nodeError("unregister broker", broker, resp.ErrorCode, resp.ErrorMessage)
}

// checkUnused returns an error if a broker has replicas, also of internal topics, or is a voter.
func checkUnused(broker int32, topics kadm.TopicDetails, q Quorum) error {
	var held kadm.TopicsSet
	var replicas int64
	topics.EachPartition(func(p kadm.PartitionDetail) {
		if slices.Contains(p.Replicas, broker) {
			held.Add(p.Topic, p.Partition)
			replicas++
		}
	})
	var reasons, remedies []string
	if replicas > 0 {
		const namedMax = 5
		names := slices.Sorted(maps.Keys(held))
		if len(names) > namedMax {
			names = append(names[:namedMax], "…")
		}
		count := humanize.Plural(replicas, "replica")
		reasons = append(reasons, fmt.Sprintf("has %s (of %s)", count, strings.Join(names, ", ")))
		remedies = append(remedies, fmt.Sprintf("run: moldau cluster drain %d", broker))
	}
	if q.HasVoter(broker) {
		reasons = append(reasons, "is a voter")
		remedies = append(remedies, fmt.Sprintf("run: moldau cluster remove-voter %d", broker))
	}
	if len(reasons) == 0 {
		return nil
	}
	return &Error{
		Message: fmt.Sprintf("broker %d still %s", broker, strings.Join(reasons, " and ")),
		Hint:    "first " + strings.Join(remedies, ", and ") + "; --force unregisters it anyway",
	}
}

// nodeError converts the error code of an operation on a node into an Error.
func nodeError(operation string, node int32, code int16, message *string) error {
	err := kerr.TypedErrorForCode(code)
	if err == nil {
		return nil
	}
	reason := err.Description
	if message != nil && *message != "" {
		reason = *message
	}
	return &Error{
		Message: fmt.Sprintf("cannot %s %d: %s (%s)", operation, node, reason, err.Message),
		Hint:    "check the nodes with: moldau cluster health",
		Err:     err,
	}
}
