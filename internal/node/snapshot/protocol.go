package snapshot

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/failover"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Tag is the tagged field of DescribeLogDirs that holds a request or a response of this package, as
// JSON. A mirror copies topics from another cluster, its source. It is an ordinary client there,
// and so cannot use a private API key.
const Tag = 10130

// Errors of a source that gives no snapshots.
var (
	ErrUnsupported   = errors.New("the source is not a Moldau cluster that takes snapshots")
	ErrNotAuthorized = errors.New("the mirror's user needs CLUSTER_ACTION on the source cluster")
)

type op string

const (
	// A mirror sends these to any broker of its source.
	opTake   op = "take"   // returns Snapshot, the offsets to which the mirror can fail over
	opEpochs op = "epochs" // returns Epochs, the current leader epochs of the mirrored topics

	// The broker that takes a snapshot sends these to all brokers, in this order.
	opPause      op = "pause"       // stops the transaction markers
	opReadGroups op = "read-groups" // notes the committed offsets
	opReadEnds   op = "read-ends"   // notes the high watermarks and last stable offsets
	opResume     op = "resume"      // ends the pause, and returns what was noted in Report
)

type request struct {
	Op     op         `json:"op"`
	Topics []string   `json:"topics,omitempty"` // the patterns of the mirror
	Groups []string   `json:"groups,omitempty"`
	Pause  ident.UUID `json:"pause,omitzero"` // identifies the snapshot that is being taken
}

type response struct {
	Error    string                                `json:"error,omitempty"`
	Snapshot *failover.Snapshot                    `json:"snapshot,omitempty"`
	Epochs   map[ident.TopicID][]ident.LeaderEpoch `json:"epochs,omitempty"`
	Report   failover.Report                       `json:"report,omitzero"`
}

// call sends r with send. The error includes that of the response.
func call(
	ctx context.Context, send func(context.Context, kmsg.Request) (kmsg.Response, error), r request,
) (response, error) {
	req := kmsg.NewPtrDescribeLogDirsRequest()
	req.Version = 4
	req.Topics = []kmsg.DescribeLogDirsRequestTopic{} // not null, which would mean all topics
	encoded, _ := json.Marshal(r)                     // strings and integers always encode
	req.UnknownTags.Set(Tag, encoded)
	var result response
	untyped, err := send(ctx, req)
	if err != nil {
		return result, err
	}
	resp := untyped.(*kmsg.DescribeLogDirsResponse)
	encoded = wire.TaggedField(&resp.UnknownTags, Tag)
	switch {
	case encoded == nil: // a broker that takes snapshots sets the tag even when it refuses
		return result, ErrUnsupported
	case errcode.Code(resp.ErrorCode) == errcode.ClusterAuthorizationFailed:
		return result, ErrNotAuthorized
	}
	if err := json.Unmarshal(encoded, &result); err != nil {
		return result, fmt.Errorf("malformed snapshot response: %w", err)
	}
	if result.Error != "" {
		return result, errors.New(result.Error)
	}
	return result, nil
}
