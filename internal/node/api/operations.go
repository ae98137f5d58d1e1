package api

import (
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/backupctl"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// operations lists Moldau's own operations for clients, each with its permissions and its handler.
// It is the source of docs/reference/operations.md.
var operations = []anyOperation{
	operation[wire.DiagnosticsRequest, []byte]{
		op:          adminop.DescribeNode,
		needs:       permissions{cluster: allOf(access.Describe), orNode: true, isOptional: true},
		anyListener: true,
		start:       (*Handlers).describeNode,
	},
	operation[wire.DiagnosticsRequest, []byte]{
		op:          adminop.ReadDiagnostic,
		needs:       permissions{cluster: allOf(access.Alter), orNode: true},
		anyListener: true,
		start:       (*Handlers).readDiagnostic,
	},
	operation[wire.TrafficRequest, wire.Traffic]{
		op:     adminop.DescribeTraffic,
		needs:  permissions{cluster: allOf(access.Describe)},
		handle: (*Handlers).describeTraffic,
	},
	operation[adminop.None, []string]{
		op:     adminop.ListWarnings,
		needs:  permissions{cluster: allOf(access.Describe)},
		handle: report(func(h *Handlers) []string { return h.Warnings() }),
	},
	operation[adminop.None, []wire.Refusal]{
		op:     adminop.ListRefusals,
		needs:  permissions{cluster: allOf(access.Describe)},
		handle: (*Handlers).listRefusals,
	},
	operation[adminop.None, []wire.Suspect]{
		op:     adminop.ListSuspects,
		needs:  permissions{cluster: allOf(access.Describe)},
		handle: (*Handlers).suspects,
	},
	operation[adminop.None, []wire.StorageProblem]{
		op:     adminop.ListStorageProblems,
		needs:  permissions{cluster: allOf(access.Describe)},
		handle: report(func(h *Handlers) []wire.StorageProblem { return h.Logs.StorageProblems() }),
	},
	operation[adminop.None, []wire.ReplicaFault]{
		op:     adminop.ListReplicaFaults,
		needs:  permissions{inHandler: "DESCRIBE on each topic shown, and on the cluster for the reasons"},
		handle: (*Handlers).replicaFaults,
	},
	operation[[]wire.Permission, []bool]{
		op:     adminop.CheckPermissions,
		needs:  permissions{}, // the caller learns only about itself
		handle: (*Handlers).checkPermissions,
	},
	operation[wire.PasswordQuestion, wire.PasswordAnswer]{
		op:          adminop.ComparePassword,
		needs:       permissions{cluster: allOf(access.Describe, access.Alter), isOptional: true},
		anyListener: true,
		handle:      (*Handlers).comparePassword,
	},
	operation[backupctl.Request, backupctl.Response]{
		op:    adminop.Backup,
		needs: permissions{cluster: allOf(access.Describe, access.ClusterAction)},
		audit: describeBackup,
		start: (*Handlers).backup,
	},
	operation[adminop.None, []wire.SetAside]{
		op:     adminop.ListSetAside,
		needs:  permissions{cluster: allOf(access.Describe)},
		handle: report((*Handlers).listSetAside),
	},
	operation[wire.ListDeletedRequest, wire.DeletedRecords]{
		op: adminop.ListDeleted,
		needs: permissions{
			cluster:    allOf(access.Describe),
			inHandler:  "DESCRIBE on each topic shown",
			isOptional: true,
		},
		handle: (*Handlers).listDeleted,
	},
	operation[wire.RestoreTopicRequest, adminop.None]{
		op:          adminop.RestoreTopic,
		needs:       restorePermissions,
		anyListener: true,
		start:       (*Handlers).restoreTopic,
	},
	operation[wire.RestoreTopicRequest, adminop.None]{
		op:          adminop.CheckRestoreTopic,
		needs:       restorePermissions,
		anyListener: true,
		start:       (*Handlers).checkRestoreTopic,
	},
	operation[wire.SetAsideRequest, wire.SetAsideResponse]{
		op:     adminop.ReadSetAside,
		needs:  permissions{cluster: allOf(access.Alter), inHandler: "READ on the topic"},
		handle: (*Handlers).readSetAside,
	},
	operation[wire.SetAsideRequest, adminop.None]{
		op:     adminop.DeleteSetAside,
		needs:  permissions{cluster: allOf(access.Alter), inHandler: "DELETE on the topic"},
		handle: (*Handlers).deleteSetAside,
	},
	operation[string, adminop.None]{
		op:          adminop.PurgeDeleted,
		needs:       permissions{cluster: allOf(access.Alter), inHandler: "DELETE on the topic"},
		anyListener: true,
		start:       (*Handlers).purgeDeleted,
	},
	operation[staterecord.RemoteDescribe, staterecord.RemoteDescribeResponse]{
		op:     adminop.DescribeRemoteLogs,
		needs:  permissions{inHandler: "DESCRIBE on each topic shown"},
		handle: (*Handlers).describeRemoteLogs,
	},
	operation[adminop.AttachRequest, adminop.None]{
		op:          adminop.AttachRemoteLogs,
		needs:       permissions{cluster: allOf(access.Alter), inHandler: "CREATE on the topic or the cluster"},
		anyListener: true,
		start:       (*Handlers).attachRemoteLogs,
	},
	operation[wire.RemoteRepairRequest, wire.RemoteRepairResponse]{
		op:     adminop.RepairRemoteSegment,
		needs:  permissions{cluster: allOf(access.Alter)},
		handle: (*Handlers).repairRemoteSegment,
	},
	operation[wire.DescribeQueueRequest, []wire.QueuePartitionState]{
		op:     adminop.DescribeQueue,
		needs:  permissions{group: access.Describe, inHandler: "DESCRIBE on the topics"},
		handle: (*Handlers).describeQueue,
	},
	operation[wire.RedriveRequest, wire.RedriveResponse]{
		op:     adminop.Redrive,
		needs:  permissions{group: access.Read, inHandler: "READ on the topic"},
		handle: (*Handlers).redrive,
	},
	operation[wire.PurgeQueueRequest, int64]{
		op:     adminop.PurgeQueue,
		needs:  permissions{group: access.AlterConfigs, inHandler: "READ on the topic"},
		handle: (*Handlers).purgeQueue,
	},
	operation[mirrorctl.Command, mirrorctl.Reply]{
		op:    adminop.DescribeMirrors,
		needs: permissions{cluster: allOf(access.Describe), orNode: true},
		start: (*Handlers).describeMirrors,
	},
	operation[mirrorctl.Command, mirrorctl.Reply]{
		op:    adminop.CommandMirror,
		needs: permissions{cluster: allOf(access.Alter), orNode: true},
		start: (*Handlers).commandMirror,
	},
	operation[string, []wire.MirrorPartitionStatus]{
		op:     adminop.ListMirrorPartitions,
		needs:  permissions{cluster: allOf(access.Describe), orNode: true},
		handle: (*Handlers).listMirrorPartitions,
	},
	operation[adminop.None, map[string]string]{
		op:     adminop.ListMirroredTopics,
		needs:  permissions{inHandler: "DESCRIBE on each topic shown"},
		handle: (*Handlers).listMirroredTopics,
	},
	operation[wire.MirrorChange, adminop.None]{
		op:          adminop.ChangeMirror,
		needs:       permissions{cluster: allOf(access.Alter)},
		anyListener: true,
		start:       (*Handlers).changeMirror,
	},
	operation[mirrorctl.Selection, mirrorctl.Snapshot]{
		op:     adminop.TakeSnapshot,
		needs:  permissions{cluster: allOf(access.ClusterAction)},
		handle: (*Handlers).takeSnapshot,
	},
	operation[mirrorctl.Selection, mirrorctl.Source]{
		op:     adminop.DescribeSource,
		needs:  permissions{cluster: allOf(access.ClusterAction)},
		handle: (*Handlers).describeSource,
	},
	operation[mirrorctl.SchemasRequest, mirrorctl.Schemas]{
		op:     adminop.ExportSchemas,
		needs:  permissions{inHandler: "CLUSTER_ACTION on the cluster, or DESCRIBE on it and on each topic shown"},
		handle: (*Handlers).exportSchemas,
	},
}

var restorePermissions = permissions{
	cluster:   allOf(access.Alter),
	inHandler: "CREATE, READ, WRITE and ALTER_CONFIGS on the topic, and DELETE to replace a newer one",
}
