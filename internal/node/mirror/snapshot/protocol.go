package snapshot

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/failover"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Errors of a source that gives no snapshots.
var (
	ErrUnsupported   = errors.New("the source is not a Moldau cluster that takes snapshots")
	ErrNotAuthorized = errors.New("the mirror's user needs CLUSTER_ACTION on the source cluster")
	ErrOlderSource   = errors.New("the source has an earlier release, whose snapshots are unsupported; upgrade it")
)

type op string

const (
	// The broker that takes a snapshot sends these to all brokers, in this order.
	opPause      op = "pause"       // stops the transaction markers
	opReadGroups op = "read-groups" // notes the committed offsets
	opReadEnds   op = "read-ends"   // notes the high watermarks and last stable offsets
	opResume     op = "resume"      // ends the pause, and returns what was noted in Report
)

// request and response are the bodies of wire.SnapshotStep.
type request struct {
	mirrorctl.Selection
	Op    op         `json:"op"`
	Pause ident.UUID `json:"pause"` // identifies the snapshot that is being taken
}

type response struct {
	Error  string `json:"error,omitempty"`
	Report report `json:"report,omitzero"`
}

// report is a broker's response to opResume.
type report struct {
	failover.Report
	// Format has the key under which the releases of format version 1 list the offsets of groups.
	// Neither they nor this release can then decode the other's report, and so take it for one
	// without groups.
	Format string `json:"offsets"`
}

const reportFormat = "in groups"

// ReadCopies returns, by name, those topics of a mirror's source that match the patterns, and that the
// source itself copies or has copied from another cluster. broker is any one broker of the source.
func ReadCopies(ctx context.Context, broker kmsg.Requestor, patterns []string) (map[string]wire.MirrorCopy, error) {
	selected := mirrorctl.Selection{Topics: patterns, WithCopies: true}
	source, err := adminop.DescribeSource.Call(ctx, broker.Request, selected)
	return source.Copies, sourceError(err)
}

// sourceError words the error of an operation in the source for the operator of the mirror.
func sourceError(err error) error {
	switch {
	case errors.Is(err, adminop.ErrUnsupported):
		return ErrUnsupported
	case adminop.CodeOf(err) == errcode.ClusterAuthorizationFailed:
		return ErrNotAuthorized
	}
	return err
}

// IsMoldau reports whether a broker belongs to a cluster that takes snapshots, even if it refuses them.
func IsMoldau(ctx context.Context, broker kmsg.Requestor) (bool, error) {
	_, err := adminop.DescribeSource.Call(ctx, broker.Request, mirrorctl.Selection{})
	switch {
	case errors.Is(err, adminop.ErrUnsupported):
		return false, nil
	case err == nil, errors.As(err, new(*adminop.Error)):
		return true, nil
	}
	return false, err
}
