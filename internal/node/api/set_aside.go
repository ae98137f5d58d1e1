package api

import (
	"encoding/json"
	"errors"
	"path/filepath"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/store/logdir"
)

// setAsidePageBytes is the size at which a page of records that were set aside ends.
const setAsidePageBytes = 1 << 20

var errSetAsideDenied = errors.New("not authorized")

// StrayLogs gives access to the records that the broker has set aside. It has moved them out of a
// replica, into a stray directory, instead of deleting them, because they may be the last copy.
type StrayLogs interface {
	Strays() []logdir.Stray
	FindStray(name string) (logdir.Stray, error)
	DeleteStray(logdir.Stray) error
}

// listSetAside returns the records that this broker has set aside.
func (h *Handlers) listSetAside() []wire.SetAside {
	var all []wire.SetAside
	for _, s := range h.Logs.Strays() {
		cause := replica.Cause(s.Cause) // why the records were not simply deleted
		all = append(all, wire.SetAside{
			Broker:        int32(h.Config.Self),
			Name:          filepath.Base(s.Dir),
			Directory:     s.Dir,
			Topic:         s.Topic,
			Partition:     s.Partition,
			From:          int64(s.From),
			Bytes:         s.Bytes,
			Time:          s.Time,
			Cause:         s.Cause,
			Reason:        cause.Describe(),
			NeedsDecision: cause.NeedsOperator(), // otherwise they expire
		})
	}
	return all
}

// serveSetAside answers a request, in a tagged field of DescribeLogDirs, to read or delete records
// that were set aside.
func (h *Handlers) serveSetAside(c *server.Call, encoded []byte) kmsg.Response {
	resp := kmsg.NewPtrDescribeLogDirsResponse()
	result, err := h.operateOnSetAside(c, encoded)
	if errors.Is(err, errSetAsideDenied) {
		resp.ErrorCode = int16(errcode.ClusterAuthorizationFailed)
	}
	if err != nil {
		result.Error = err.Error()
	}
	encoded, _ = json.Marshal(result) // cannot fail for this type
	resp.UnknownTags.Set(wire.SetAsideOperationTag, encoded)
	return resp
}

// operateOnSetAside needs ALTER on the cluster, because the records may belong to a topic that no
// longer exists, or to an earlier topic of the same name. It needs READ or DELETE on that name too.
func (h *Handlers) operateOnSetAside(c *server.Call, encoded []byte) (wire.SetAsideResponse, error) {
	var none wire.SetAsideResponse
	var req wire.SetAsideRequest
	if err := json.Unmarshal(encoded, &req); err != nil {
		return none, err
	}
	if !h.authorizeCluster(c, access.Alter) {
		return none, errSetAsideDenied
	}
	stray, err := h.Logs.FindStray(req.Name)
	if err != nil {
		return none, err
	}
	switch {
	case req.Delete && h.authorizeTopic(c, access.Delete, stray.Topic):
		h.auditRequest(c, "topic", stray.Topic, "delete the records that were set aside in %s", stray.Dir)
		return none, h.Logs.DeleteStray(stray)
	case req.Delete || !h.authorizeTopic(c, access.Read, stray.Topic):
		return none, errSetAsideDenied
	case stray.Topic == ident.MetadataTopic:
		return none, errors.New("a metadata log holds credentials and is not exported; read it on the node with: " +
			"moldau log dump " + stray.Dir)
	}
	return h.readSetAside(c, stray, req.At)
}

func (h *Handlers) readSetAside(
	c *server.Call, stray logdir.Stray, at wire.SegmentPosition,
) (wire.SetAsideResponse, error) {
	h.auditRequest(c, "topic", stray.Topic, "export the records that were set aside in %s, from byte %d of segment %d",
		stray.Dir, at.Byte, at.Segment)
	cursor := logdir.Cursor{Segment: moldau.Offset(at.Segment), Byte: at.Byte}
	page, err := logdir.ReadPage(h.Env.FS, stray.Dir, cursor, setAsidePageBytes)
	// Damage describes invalid bytes, after which the page has skipped the rest of their file.
	result := wire.SetAsideResponse{Batches: page.Batches, Damage: page.Damage}
	if page.Next != nil {
		result.Next = &wire.SegmentPosition{Segment: int64(page.Next.Segment), Byte: page.Next.Byte}
	}
	return result, err
}
