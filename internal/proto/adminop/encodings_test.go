package adminop

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/testkit/golden"
)

// TestEncodings pins the carriers of all operations. internal/lint checks that none is missing.
func TestEncodings(t *testing.T) {
	t.Parallel()
	all := golden.Encodings{"OperationTag of a failure": Failure(golden.Sample[Error]()).AppendTo(nil)}
	addSamples(all, DescribeNode)
	addSamples(all, ReadDiagnostic)
	addSamples(all, DescribeTraffic)
	addSamples(all, ListWarnings)
	addSamples(all, ListRefusals)
	addSamples(all, ListSuspects)
	addSamples(all, ListStorageProblems)
	addSamples(all, ListReplicaFaults)
	addSamples(all, CheckPermissions)
	addSamples(all, ComparePassword)
	addSamples(all, Backup)
	addSamples(all, ListSetAside)
	addSamples(all, ListDeleted)
	addSamples(all, RestoreTopic)
	addSamples(all, CheckRestoreTopic)
	addSamples(all, ReadSetAside)
	addSamples(all, DeleteSetAside)
	addSamples(all, PurgeDeleted)
	addSamples(all, DescribeRemoteLogs)
	addSamples(all, AttachRemoteLogs)
	addSamples(all, RepairRemoteSegment)
	addSamples(all, DescribeQueue)
	addSamples(all, Redrive)
	addSamples(all, PurgeQueue)
	addSamples(all, DescribeMirrors)
	addSamples(all, CommandMirror)
	addSamples(all, ListMirrorPartitions)
	addSamples(all, ListMirroredTopics)
	addSamples(all, ChangeMirror)
	addSamples(all, TakeSnapshot)
	addSamples(all, DescribeSource)
	addSamples(all, ExportSchemas)
	golden.Check(t, all)
}

func addSamples[Q, R any](all golden.Encodings, o Op[Q, R]) {
	req := o.Request(*golden.Sample[Q]()).(*kmsg.DescribeClusterRequest)
	all[o.Name+" request"] = wire.TaggedField(&req.UnknownTags, wire.OperationTag)
	resp := o.Response(*golden.Sample[R](), nil).(*kmsg.DescribeClusterResponse)
	all[o.Name+" response"] = wire.TaggedField(&resp.UnknownTags, wire.OperationTag)
	if payload := wire.TaggedField(&resp.UnknownTags, wire.PayloadTag); payload != nil {
		all[o.Name+" PayloadTag"] = payload
	}
}
