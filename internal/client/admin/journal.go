package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/wire"
)

// Journal is the rebalance history of a group, oldest first, since its coordinator started. It holds
// a part of the fields that the coordinator reports.
type Journal struct {
	Cluster    string      `json:"clusterId"`
	Since      time.Time   `json:"since"` // the start of the history
	Rebalances []Rebalance `json:"rebalances"`
}

// Rebalance is one entry of a Journal.
type Rebalance struct {
	Began      time.Time          `json:"began"`
	Seconds    *float64           `json:"seconds"` // nil while the rebalance is in progress
	Generation int32              `json:"generation"`
	Members    int                `json:"members"`
	Triggers   []RebalanceTrigger `json:"triggers"` // the first one started the rebalance
	// Moved counts the partitions that changed their member. It is nil if the assignments cannot be
	// decoded.
	Moved *int `json:"moved"`
	// Stops are the longest intervals in which partitions had no consumer.
	Stops []struct {
		Partitions int     `json:"partitions"`
		Seconds    float64 `json:"seconds"`
	} `json:"stops"`
}

// RebalanceTrigger is an event that started or prolonged a rebalance.
type RebalanceTrigger struct {
	At     time.Time `json:"at"`
	Cause  string    `json:"cause"`
	Reason string    `json:"reason,omitempty"` // as stated by the client (KIP-800)
	Member struct {
		ID       string `json:"memberId"`
		Instance string `json:"instanceId,omitempty"`
		Host     string `json:"host"`
	} `json:"member"`
}

// GroupJournal returns the journal of a group from its coordinator, which must be a Moldau broker.
// It needs DESCRIBE on the group. The journal of an unknown group is empty.
func (cl *Client) GroupJournal(ctx context.Context, name string) (j Journal, err error) {
	coordinator := cl.Kadm.FindGroupCoordinators(ctx, name)[name]
	if coordinator.Err != nil {
		return j, GroupError(name, coordinator.Err)
	}
	req := &kmsg.DescribeGroupsRequest{Groups: []string{name}}
	req.UnknownTags.Set(wire.JournalTag, []byte{1}) // this tagged field asks for the journal
	// The request goes straight to the coordinator. Otherwise franz-go would split it into a new
	// request per coordinator, without the tagged field.
	resp, err := req.RequestWith(ctx, retryingBroker{cl.Kafka.Broker(int(coordinator.NodeID))})
	if err != nil {
		return j, GroupError(name, err)
	}
	for _, g := range resp.Groups {
		if encoded := wire.TaggedField(&g.UnknownTags, wire.JournalTag); encoded != nil {
			err := json.Unmarshal(encoded, &j)
			return j, err
		}
		if g.ErrorCode != 0 {
			return j, GroupError(name, kerr.ErrorForCode(g.ErrorCode))
		}
	}
	return j, &Error{Message: fmt.Sprintf("broker %d does not report a rebalance journal", coordinator.NodeID)}
}

// causeDescriptions maps the cause of a rebalance to the text printed after the member's name.
var causeDescriptions = map[string]string{
	"join":              "joined",
	"leave":             "left",
	"stop":              "stopped without a rebalance",
	"removal":           "was removed",
	"session-timeout":   "exceeded its session timeout",
	"rebalance-timeout": "exceeded the rebalance timeout",
	"subscription":      "changed its subscription",
	"assignor":          "changed its assignors",
	"release":           "revoked partitions for reassignment",
	"request":           "requested a rebalance",
	"topics":            "topics were created or deleted, or partitions were added",
	"protocol":          "caused a downgrade to the classic protocol",
}

// String describes the event, such as "worker-1 at 10.0.0.7 exceeded its session timeout".
func (t RebalanceTrigger) String() string {
	text := cmp.Or(t.Member.Instance, t.Member.ID)
	if t.Member.Host != "" {
		text += " at " + strings.TrimPrefix(t.Member.Host, "/")
	}
	text = strings.TrimSpace(text + " " + cmp.Or(causeDescriptions[t.Cause], t.Cause))
	if t.Reason != "" {
		text += ": " + t.Reason
	}
	return text
}
