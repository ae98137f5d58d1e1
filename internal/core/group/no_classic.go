package group

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// noClassicProtocol rejects the classic requests for a group whose type has no classic members
// (G-12).
type noClassicProtocol struct{}

func (noClassicProtocol) join(op *groupOp, to rsm.Ticket, _ Client, req *kmsg.JoinGroupRequest, _ NewMember) {
	op.reply(to, &kmsg.JoinGroupResponse{
		ErrorCode:  int16(errcode.InconsistentGroupProtocol),
		MemberID:   req.MemberID,
		Generation: -1,
	})
}

func (noClassicProtocol) sync(op *groupOp, to rsm.Ticket, _ *kmsg.SyncGroupRequest) {
	op.reply(to, &kmsg.SyncGroupResponse{ErrorCode: int16(errcode.UnknownMemberID)})
}

func (noClassicProtocol) heartbeat(*groupOp, *kmsg.HeartbeatRequest) errcode.Code {
	return errcode.UnknownMemberID
}

func (noClassicProtocol) leave(_ *groupOp, req *kmsg.LeaveGroupRequest) *kmsg.LeaveGroupResponse {
	r := &kmsg.LeaveGroupResponse{}
	if req.Version < 3 { // later versions list the members, each with its own error
		r.ErrorCode = int16(errcode.UnknownMemberID)
	}
	for _, m := range req.Members {
		r.Members = append(r.Members, kmsg.LeaveGroupResponseMember{
			MemberID:   m.MemberID,
			InstanceID: m.InstanceID,
			ErrorCode:  int16(errcode.UnknownMemberID),
		})
	}
	return r
}
