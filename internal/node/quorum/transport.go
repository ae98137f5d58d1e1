package quorum

import (
	"context"
	"fmt"
	"log/slog"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/moldau/moldau"
)

// Transport delivers messages to other replicas. Messages may be lost, duplicated or reordered.
type Transport interface {
	// Send delivers message to Quorum.Receive on the replica with the given directory ID, without
	// blocking. Neither side may modify message afterwards. sent is never nil and must be called
	// once with the delivery result, from any goroutine but not from within Send.
	Send(to moldau.DirectoryID, message []byte, sent func(error))
}

// Receive queues a message from another replica. The caller must have verified the sender. Receive
// does not block or retain message.
func (q *Quorum) Receive(from moldau.DirectoryID, message []byte) error {
	m := new(pb.Message)
	if err := proto.Unmarshal(message, m); err != nil {
		return fmt.Errorf("quorum: cannot decode %d-byte message from replica %s: %w", len(message), from, err)
	}
	if m.GetTo() != q.id || m.GetFrom() != raftID(from) || from == q.o.Self.Directory ||
		raft.IsLocalMsg(m.GetType()) || m.GetType() == pb.MsgProp {
		return fmt.Errorf("quorum: replica %s sent message %v from %016x to %016x, which is not valid for replica %s",
			from, m.GetType(), m.GetFrom(), m.GetTo(), q.o.Self.Directory)
	}
	q.inbox.putMessage(inboundMessage{from, m})
	return nil
}

// send passes messages to the transport. It drops those it cannot send, since Raft retransmits.
func (q *Quorum) send(messages []*pb.Message) {
	for _, m := range messages {
		directory, ok := q.directory(m.GetTo())
		if !ok || q.o.Transport == nil {
			continue // the voter was just removed
		}
		b, err := proto.Marshal(m)
		if err != nil {
			q.o.Logger.Error("cannot encode Raft message", "type", m.GetType().String(), "error", err)
			continue
		}
		q.o.Transport.Send(directory, b, q.deliveryCallback(m))
	}
}

// deliveryCallback returns the callback that reports the delivery result of m to Raft. The result
// of a snapshot is always reported, because Raft pauses replication to the follower until then.
func (q *Quorum) deliveryCallback(m *pb.Message) func(error) {
	to, snapshot := m.GetTo(), m.GetType() == pb.MsgSnap
	return func(err error) {
		if err == nil && !snapshot {
			return
		}
		failed := err != nil
		report := &pb.Message{From: &to, Reject: &failed, Type: pb.MsgUnreachable.Enum()}
		if snapshot {
			report.Type = pb.MsgSnapStatus.Enum()
		}
		q.inbox.putMessage(inboundMessage{m: report})
	}
}

// step passes a message or a delivery report to Raft.
func (q *Quorum) step(msg inboundMessage) {
	switch m := msg.m; m.GetType() {
	case pb.MsgUnreachable:
		q.node.ReportUnreachable(m.GetFrom())
	case pb.MsgSnapStatus:
		status := raft.SnapshotFinish
		if m.GetReject() {
			status = raft.SnapshotFailure
		}
		q.node.ReportSnapshot(m.GetFrom(), status)
	default:
		q.recordContact(msg.from)
		if err := q.node.Step(m); err != nil {
			q.o.Logger.Debug("rejected Raft message",
				"type", m.GetType().String(), "from", msg.from, "error", err)
		}
	}
}

// directory maps a Raft ID to a directory ID. Besides the voters it checks replicas that have sent
// a message, because a new replica must respond to the leader before it knows any voters.
func (q *Quorum) directory(id uint64) (moldau.DirectoryID, bool) {
	for _, v := range q.state.voters {
		if raftID(v.Directory) == id {
			return v.Directory, true
		}
	}
	if peer := q.peers[id]; peer != nil {
		return peer.directory, true
	}
	return moldau.DirectoryID{}, false
}

// raftLogger adapts slog to raft.Logger. It demotes Raft's routine info messages to debug.
type raftLogger struct{ log *slog.Logger }

func (l raftLogger) print(level slog.Level, v []any) {
	if l.log.Enabled(context.Background(), level) {
		l.log.Log(context.Background(), level, "raft: "+fmt.Sprint(v...))
	}
}

func (l raftLogger) printf(level slog.Level, format string, v []any) {
	if l.log.Enabled(context.Background(), level) {
		l.log.Log(context.Background(), level, "raft: "+fmt.Sprintf(format, v...))
	}
}

func (l raftLogger) Debug(v ...any)              { l.print(slog.LevelDebug, v) }
func (l raftLogger) Debugf(f string, v ...any)   { l.printf(slog.LevelDebug, f, v) }
func (l raftLogger) Info(v ...any)               { l.print(slog.LevelDebug, v) }
func (l raftLogger) Infof(f string, v ...any)    { l.printf(slog.LevelDebug, f, v) }
func (l raftLogger) Warning(v ...any)            { l.print(slog.LevelWarn, v) }
func (l raftLogger) Warningf(f string, v ...any) { l.printf(slog.LevelWarn, f, v) }
func (l raftLogger) Error(v ...any)              { l.print(slog.LevelError, v) }
func (l raftLogger) Errorf(f string, v ...any)   { l.printf(slog.LevelError, f, v) }
func (l raftLogger) Fatal(v ...any)              { panic("raft: " + fmt.Sprint(v...)) }
func (l raftLogger) Fatalf(f string, v ...any)   { panic("raft: " + fmt.Sprintf(f, v...)) }
func (l raftLogger) Panic(v ...any)              { panic("raft: " + fmt.Sprint(v...)) }
func (l raftLogger) Panicf(f string, v ...any)   { panic("raft: " + fmt.Sprintf(f, v...)) }
