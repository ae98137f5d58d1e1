package api

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/store/logdir"
)

// setAsidePageBytes is the size at which a page of records that were set aside ends.
const setAsidePageBytes = 1 << 20

// SetAsideStore gives access to the records that the broker has set aside. It has moved them out of a
// replica, into a set-aside directory, instead of deleting them, because they may be the last copy.
type SetAsideStore interface {
	SetAsideLogs() []logdir.SetAsideLog
	FindSetAside(name string) (logdir.SetAsideLog, error)
	DeleteSetAside(logdir.SetAsideLog) error
	DescribeUndelete(selects func(topic string) bool) (wire.DeletedRecords, []logdir.SetAsideLog)
}

// listSetAside returns the records that this broker has set aside after a fault.
func (h *Handlers) listSetAside() []wire.SetAside {
	var all []wire.SetAside
	for _, s := range h.Logs.SetAsideLogs() {
		all = append(all, h.describeSetAside(s))
	}
	return all
}

func (h *Handlers) describeSetAside(s logdir.SetAsideLog) wire.SetAside {
	cause := replica.Cause(s.Cause)
	return wire.SetAside{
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
		NeedsDecision: cause.NeedsOperator(),
		TopicID:       s.TopicID,
		Undelete:      s.Undelete,
	}
}

// findSetAside returns the named records if the caller has op on their topic. That alone would not
// suffice: they may belong to a topic that no longer exists, or to an earlier topic of the same name.
func (h *Handlers) findSetAside(c *server.Call, op access.Operation, name string) (logdir.SetAsideLog, error) {
	setAside, err := h.Logs.FindSetAside(name)
	if err == nil && !h.authorizeTopic(c, op, setAside.Topic) {
		err = topicDenial(op)
	}
	return setAside, err
}

func (h *Handlers) deleteSetAside(c *server.Call, req wire.SetAsideRequest) (none adminop.None, _ error) {
	setAside, err := h.findSetAside(c, access.Delete, req.Name)
	if err != nil {
		return none, err
	}
	im := h.Metadata.Image()
	if setAside.Undelete != nil && im.TopicByID(setAside.TopicID) != nil && im.Protected(setAside.Topic) {
		return none, protectedError(setAside.Topic)
	}
	h.auditRequest(c, "topic", setAside.Topic, "delete the records that were set aside in %s", setAside.Dir)
	return none, h.Logs.DeleteSetAside(setAside)
}

func protectedError(topic string) error {
	return fmt.Errorf("topic %s is protected: first set %s=false on it", topic, config.ProtectedKey)
}

func (h *Handlers) readSetAside(c *server.Call, req wire.SetAsideRequest) (none wire.SetAsideResponse, _ error) {
	setAside, err := h.findSetAside(c, access.Read, req.Name)
	if err != nil {
		return none, err
	}
	if setAside.Topic == ident.MetadataTopic {
		return none, errors.New("a metadata log holds credentials and is not exported; read it on the node with: " +
			"moldau log dump " + humanize.ShellWord(setAside.Dir))
	}
	h.auditRequest(c, "topic", setAside.Topic,
		"export the records that were set aside in %s, from byte %d of segment %d",
		setAside.Dir, req.At.Byte, req.At.Segment)
	cursor := logdir.Cursor{Segment: moldau.Offset(req.At.Segment), Byte: req.At.Byte}
	page, err := logdir.ReadPage(h.Env.FS, setAside.Dir, cursor, setAsidePageBytes)
	if err == nil {
		err = page.DropBelow(setAside.From)
	}
	// Damage describes invalid bytes, after which the page has skipped the rest of their file.
	result := wire.SetAsideResponse{Batches: page.Batches, Damage: page.Damage}
	if page.Next != nil {
		result.Next = &wire.SegmentPosition{Segment: int64(page.Next.Segment), Byte: page.Next.Byte}
	}
	return result, err
}
