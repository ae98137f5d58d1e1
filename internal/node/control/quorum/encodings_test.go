package quorum

import (
	"fmt"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	entry := &pb.Entry{Term: new(uint64(2)), Index: new(uint64(3)), Data: AppendRecord(nil, []byte("record"))}
	batch, err := encodeEntry(entry, 4, 5, 6)
	if err != nil {
		t.Fatal(err)
	}
	withRaft, withData := golden.Sample[message](), golden.Sample[message]()
	withRaft.raft = &pb.Message{Entries: []*pb.Entry{entry}}
	withData.raft = nil
	golden.Check(t, golden.Encodings{
		"quorum-state":          encodeState(*golden.Sample[state]()),
		"start of a checkpoint": golden.Sample[checkpoint]().appendPrefix(fileHeaderStart(checkpointMagic, 100)),
		"entry":                 batch,
		"QuorumMessage":         withRaft.encode(),
		"QuorumRequest":         withData.encode(),
		"message kinds": fmt.Appendf(nil, "%d", []messageKind{raftMessage, fetchRequest, chunkRequest, probeRequest,
			fetchResponse, chunkResponse, probeResponse, divergedResponse, messageKindEnd}),
	})
}
