package adminop

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/backupctl"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// The comment of each operation is its description in docs/reference/operations.md.
//
// A dry run is an operation of its own, because the first releases ignore the fields that they do not
// know. A new field of a request needs omitzero, so that an older broker accepts it unless it is used.

// Nodes and their health.
var (
	// DescribeNode returns the build of any node, and its view of the cluster, with gzip.
	DescribeNode = Op[wire.DiagnosticsRequest, []byte]{Name: "DescribeNode", IsRead: true}
	// ReadDiagnostic returns the log, the config or a profile of any node, with gzip.
	ReadDiagnostic = Op[wire.DiagnosticsRequest, []byte]{Name: "ReadDiagnostic", IsRead: true}
	// DescribeTraffic returns the broker's request counters and clients.
	DescribeTraffic = Op[wire.TrafficRequest, wire.Traffic]{Name: "DescribeTraffic", IsRead: true}
	// ListWarnings lists the broker's problems that its replicas do not show.
	ListWarnings = Op[None, []string]{Name: "ListWarnings", IsRead: true}
	// ListRefusals lists the writes of the last hour that no retry would cure.
	ListRefusals = Op[None, []wire.Refusal]{Name: "ListRefusals", IsRead: true}
	// ListSuspects lists the brokers that are unhealthy but not fenced.
	ListSuspects = Op[None, []wire.Suspect]{Name: "ListSuspects", IsRead: true}
	// ListStorageProblems lists the problems of the broker's storage, such as a full log directory.
	ListStorageProblems = Op[None, []wire.StorageProblem]{Name: "ListStorageProblems", IsRead: true}
	// ListReplicaFaults lists the broker's offline and corrupt replicas.
	ListReplicaFaults = Op[None, []wire.ReplicaFault]{Name: "ListReplicaFaults", IsRead: true}
)

// Security.
var (
	// CheckPermissions tells which of some permissions the caller has.
	CheckPermissions = Op[[]wire.Permission, []bool]{Name: "CheckPermissions", IsRead: true}
	// ComparePassword tells whether a SCRAM credential has a password, and throttles wrong guesses.
	ComparePassword = Op[wire.PasswordQuestion, wire.PasswordAnswer]{Name: "ComparePassword", IsRead: true}
)

// Backups, records that were set aside, and tiered storage.
var (
	// Backup runs a step of a backup, which reads all records and credentials.
	Backup = Op[backupctl.Request, backupctl.Response]{Name: "Backup"}
	// ListSetAside lists the records that the broker has set aside after a fault.
	ListSetAside = Op[None, []wire.SetAside]{Name: "ListSetAside", IsRead: true}
	// ListDeleted lists the deleted records that the broker keeps for an undelete.
	ListDeleted = Op[wire.ListDeletedRequest, wire.DeletedRecords]{Name: "ListDeleted", IsRead: true}
	// RestoreTopic brings back a deleted topic with its ID.
	RestoreTopic = Op[wire.RestoreTopicRequest, None]{Name: "RestoreTopic", IsBulk: true, OnController: true}
	// CheckRestoreTopic is the dry run of RestoreTopic.
	CheckRestoreTopic = Op[wire.RestoreTopicRequest, None]{Name: "CheckRestoreTopic", IsBulk: true, OnController: true}
	// ReadSetAside returns a page of records that were set aside.
	ReadSetAside = Op[wire.SetAsideRequest, wire.SetAsideResponse]{Name: "ReadSetAside", IsRead: true}
	// DeleteSetAside deletes records that were set aside.
	DeleteSetAside = Op[wire.SetAsideRequest, None]{Name: "DeleteSetAside"}
	// PurgeDeleted gives up the deleted topics of a name, and the expired objects of the existing one.
	PurgeDeleted = Op[string, None]{Name: "PurgeDeleted", OnController: true}
	// DescribeRemoteLogs returns a page of the segments that topics have in tiered storage.
	DescribeRemoteLogs = Op[staterecord.RemoteDescribe, staterecord.RemoteDescribeResponse]{
		Name:   "DescribeRemoteLogs",
		IsRead: true,
	}
	// AttachRemoteLogs runs a step of restoring a topic from tiered storage.
	AttachRemoteLogs = Op[AttachRequest, None]{Name: "AttachRemoteLogs", IsBulk: true, OnController: true}
	// RepairRemoteSegment uploads a lost or corrupt remote segment again.
	RepairRemoteSegment = Op[wire.RemoteRepairRequest, wire.RemoteRepairResponse]{Name: "RepairRemoteSegment"}
)

// Queues. The leader of the partitions serves these.
var (
	// DescribeQueue counts the records of a share group by delivery state.
	DescribeQueue = Op[wire.DescribeQueueRequest, []wire.QueuePartitionState]{Name: "DescribeQueue", IsRead: true}
	// Redrive makes finished records deliverable to a share group again.
	Redrive = Op[wire.RedriveRequest, wire.RedriveResponse]{Name: "Redrive"}
	// PurgeQueue finishes the waiting records of a share group.
	PurgeQueue = Op[wire.PurgeQueueRequest, int64]{Name: "PurgeQueue"}
)

// Mirrors, in the cluster that receives the copy.
var (
	// DescribeMirrors reports on one mirror or all.
	DescribeMirrors = Op[mirrorctl.Command, mirrorctl.Reply]{Name: "DescribeMirrors", IsRead: true}
	// CommandMirror creates, alters, promotes, fails over, resumes, resyncs or deletes a mirror.
	CommandMirror = Op[mirrorctl.Command, mirrorctl.Reply]{Name: "CommandMirror", IsBulk: true}
	// ListMirrorPartitions describes the partitions of the named mirror, or of all, that the broker leads.
	ListMirrorPartitions = Op[string, []wire.MirrorPartitionStatus]{Name: "ListMirrorPartitions", IsRead: true}
	// ListMirroredTopics names the mirror of each topic that is a read-only copy.
	ListMirroredTopics = Op[None, map[string]string]{Name: "ListMirroredTopics", IsRead: true}
	// ChangeMirror commits one change of a mirror's metadata.
	ChangeMirror = Op[wire.MirrorChange, None]{Name: "ChangeMirror", IsBulk: true, OnController: true}
)

// Mirrors, in the source, where a mirror is an ordinary client.
var (
	// TakeSnapshot returns a failover.Snapshot of consistent offsets, and briefly delays all transactions.
	TakeSnapshot = Op[mirrorctl.Selection, mirrorctl.Snapshot]{Name: "TakeSnapshot", IsBulk: true, IsRead: true}
	// DescribeSource returns the leader epochs of topics, and which of them are copies.
	DescribeSource = Op[mirrorctl.Selection, mirrorctl.Source]{Name: "DescribeSource", IsBulk: true, IsRead: true}
	// ExportSchemas returns the schema registry, unless it is unchanged.
	ExportSchemas = Op[mirrorctl.SchemasRequest, mirrorctl.Schemas]{Name: "ExportSchemas", IsRead: true}
)

// AttachRequest is a step of the restore of a topic.
type AttachRequest struct {
	Topic kmsg.CreateTopicsRequestTopic
	Step  staterecord.RemoteAttach
}
