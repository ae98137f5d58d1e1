package api

// DescribeLogDirs (key 35), versions 0–5
//
// Behaviour: Returns each log directory with the sizes of the requested partitions. A null topic
// list requests all partitions.
// Version notes: v3 adds a top-level error code; v4 the volume's total and usable bytes (KIP-827);
// v5 the cordoned flag (KIP-1066).
// Differs from Apache: With tagged field 10000, the request is an operation of `moldau backup
// create` (ADR 0039), which also needs CLUSTER_ACTION on the cluster. With tagged field 10002, the
// response lists only the offline and corrupt replicas of the topics that the caller may describe.
// With tagged field 10003, it holds only the broker's warnings for `moldau cluster health`. With tagged
// field 10010, it lists the records that the broker has set aside. Tagged field 10011 reads or deletes
// them, which needs ALTER on the cluster and READ or DELETE on the topic. Tagged field 10080 uploads a
// lost remote segment again, which needs ALTER on the cluster. Tagged field 10090 counts the records of a
// share group by state, which needs DESCRIBE on the group and the topics. Tagged field 10091 makes
// finished records deliverable to it again, which needs READ on both. Tagged field 10120 reports the
// broker's traffic and clients. Tagged field 10121 checks the caller's own permissions, and needs none.
// Tagged field 10032 lists the broker's storage problems, such as a full log directory. Tagged
// field 10031 lists the brokers that are unfenced but unhealthy. Tagged field 10311 describes the
// partitions of a mirror that the broker leads. Tagged field 10130 takes a snapshot for the mirror
// of another cluster (ADR 0070), which needs CLUSTER_ACTION on the cluster.

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/node/backupsession"
	"github.com/moldau/moldau/internal/node/logmanager"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/node/snapshot"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/wire"
)

// logDirsWait limits how long the response waits for logs to load, so that it includes a topic that
// was just created. Logs that take longer, such as those in crash recovery, are omitted.
const logDirsWait = time.Second

func describeLogDirs(h *Handlers, c *server.Call, req *kmsg.DescribeLogDirsRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeLogDirsResponse()
	// Each private tagged field turns the request into one of Moldau's own. Those of this first
	// group check their own permissions.
	if wire.TaggedField(&req.UnknownTags, wire.ReplicaFaultsTag) != nil {
		encoded, _ := json.Marshal(h.replicaFaults(c)) // cannot fail for this type
		resp.UnknownTags.Set(wire.ReplicaFaultsTag, encoded)
		return resp
	}
	// Records are set aside, in a directory for the operator, if a replica must drop them although
	// they may be the last copy.
	if operation := wire.TaggedField(&req.UnknownTags, wire.SetAsideOperationTag); operation != nil {
		return h.serveSetAside(c, operation)
	}
	// This uploads a lost segment of tiered storage again.
	if request := wire.TaggedField(&req.UnknownTags, wire.RemoteRepairTag); request != nil {
		return h.serveRemoteRepair(c, request)
	}
	// A queue is a share group. This counts its records by delivery state.
	if request := wire.TaggedField(&req.UnknownTags, wire.DescribeQueueTag); request != nil {
		return serveTaggedRequest(c, wire.DescribeQueueTag, request, h.describeQueue)
	}
	// A redrive makes records that a share group has finished deliverable again.
	if request := wire.TaggedField(&req.UnknownTags, wire.RedriveTag); request != nil {
		return serveTaggedRequest(c, wire.RedriveTag, request, h.redrive)
	}
	if request := wire.TaggedField(&req.UnknownTags, wire.TrafficTag); request != nil {
		return serveTaggedRequest(c, wire.TrafficTag, request, h.describeTraffic)
	}
	if request := wire.TaggedField(&req.UnknownTags, wire.PermissionsTag); request != nil {
		return serveTaggedRequest(c, wire.PermissionsTag, request, h.checkPermissions)
	}
	if request := wire.TaggedField(&req.UnknownTags, snapshot.Tag); request != nil {
		return h.serveSnapshot(c, request)
	}
	isBackup := backupsession.IsRequest(req)
	authorized := h.authorizeCluster(c, access.Describe)
	if authorized && isBackup {
		// A backup reads all records and credentials, as only another node may.
		authorized = h.authorizeCluster(c, access.ClusterAction)
	}
	if !authorized {
		if c.Version >= 3 { // older versions have no top-level error code
			resp.ErrorCode = int16(errcode.ClusterAuthorizationFailed)
		}
		return resp
	}
	if isBackup {
		return h.serveBackup(c, req)
	}
	// A mirror copies topics from another cluster. This describes its partitions on this broker.
	if mirror := wire.TaggedField(&req.UnknownTags, wire.MirrorStatusTag); mirror != nil {
		encoded, _ := json.Marshal(h.MirrorStatus(string(mirror))) // cannot fail for this type
		resp.UnknownTags.Set(wire.MirrorStatusTag, encoded)
		return resp
	}
	if wire.TaggedField(&req.UnknownTags, wire.WarningsTag) != nil {
		encoded, _ := json.Marshal(h.Warnings()) // cannot fail for this type
		resp.UnknownTags.Set(wire.WarningsTag, encoded)
		return resp
	}
	if wire.TaggedField(&req.UnknownTags, wire.StorageProblemsTag) != nil {
		encoded, _ := json.Marshal(h.Logs.StorageProblems()) // cannot fail for this type
		resp.UnknownTags.Set(wire.StorageProblemsTag, encoded)
		return resp
	}
	// Suspects are the brokers that are unfenced but unhealthy, as far as this one knows.
	if wire.TaggedField(&req.UnknownTags, wire.SuspectsTag) != nil {
		encoded, _ := json.Marshal(h.suspects()) // cannot fail for this type
		resp.UnknownTags.Set(wire.SuspectsTag, encoded)
		return resp
	}
	if wire.TaggedField(&req.UnknownTags, wire.SetAsideListTag) != nil {
		encoded, _ := json.Marshal(h.listSetAside()) // cannot fail for this type
		resp.UnknownTags.Set(wire.SetAsideListTag, encoded)
		return resp
	}
	resp.Dirs = h.describeDirs(c, req)
	return resp
}

// describeDirs returns each log directory with the sizes of the requested partitions.
func (h *Handlers) describeDirs(
	c *server.Call, req *kmsg.DescribeLogDirsRequest,
) (dirs []kmsg.DescribeLogDirsResponseDir) {
	wanted := func(moldau.TopicPartition) bool { return true }
	if req.Topics != nil {
		set := make(map[moldau.TopicPartition]bool)
		for _, t := range req.Topics {
			for _, p := range t.Partitions {
				set[moldau.TopicPartition{Topic: t.Topic, Partition: p}] = true
			}
		}
		wanted = func(tp moldau.TopicPartition) bool { return set[tp] }
	}
	parts := h.Partitions.All()
	slices.SortFunc(parts, func(x, y *partition.Partition) int {
		if d := strings.Compare(x.Name.Topic, y.Name.Topic); d != 0 {
			return d
		}
		return int(x.Name.Partition) - int(y.Name.Partition)
	})
	deadline := c.Arrived.Add(logDirsWait)
	for _, dir := range h.Logs.DescribeDirs() {
		out := kmsg.NewDescribeLogDirsResponseDir()
		out.Dir = dir.Path
		out.TotalBytes = dir.Total
		out.UsableBytes = dir.Free
		out.IsCordoned = h.isCordoned(dir)
		if dir.Failure != nil {
			out.ErrorCode = int16(errcode.KafkaStorageError)
		}
		for _, p := range parts {
			if p.LogDir().Path != dir.Path || !wanted(p.Name) || !h.awaitLoaded(c, p, deadline) {
				continue
			}
			if log := p.Log(); log != nil {
				// FutureReplica only carries the size here. A current replica has no lag.
				addLogDirPartition(&out, p.Name, logmanager.FutureReplica{Size: log.Size()}, false /* future */)
			}
		}
		for _, f := range dir.Futures {
			if wanted(f.Partition) {
				addLogDirPartition(&out, f.Partition, f, true /* future */)
			}
		}
		dirs = append(dirs, out)
	}
	return dirs
}

// replicaFaults returns the offline and corrupt replicas of the topics that the caller may describe.
func (h *Handlers) replicaFaults(c *server.Call) (faults []wire.ReplicaFault) {
	scrubbed := h.Logs.ScrubStatus().ReasonByPartition() // what the background check of the logs has found
	showsReasons := h.isAuthorizedOnCluster(c, access.Describe)
	for _, p := range h.Partitions.All() {
		f := wire.ReplicaFault{
			Topic:     p.Name.Topic,
			Partition: p.Name.Partition,
			Offline:   p.IsOffline(),
			Reason:    scrubbed[p.Name],
		}
		if f.Offline {
			f.Reason = fmt.Sprint(p.Failure())
		} else if err := p.Corruption(); err != nil {
			f.Reason = err.Error()
		}
		if f.Reason == "" || !h.canSeeTopic(c, f.Topic) {
			continue
		}
		if !showsReasons {
			f.Reason = ""
		}
		faults = append(faults, f)
	}
	return faults
}

func (h *Handlers) serveBackup(c *server.Call, req *kmsg.DescribeLogDirsRequest) kmsg.Response {
	op, err := backupsession.ParseRequest(req)
	if err != nil {
		return backupsession.Response{Error: err.Error()}.Encode()
	}
	// Only the start of a backup and the export of the metadata are audited, not each read.
	if op.Op == backupsession.OpOpen || op.Op == backupsession.OpMetadata {
		h.auditRequest(c, "cluster", access.ClusterName, "back up the cluster: %s", op.Op)
	}
	// The context ends when the connection closes.
	return h.Backups.Serve(server.ContextUntil(c.PrepareToBlock()), op).Encode()
}

// serveSnapshot gives the mirror of another cluster a consistent set of this cluster's offsets. It
// needs CLUSTER_ACTION, because it delays all transactions and reveals all offsets. The tagged
// field of a denial tells the caller that this cluster takes snapshots.
func (h *Handlers) serveSnapshot(c *server.Call, request []byte) kmsg.Response {
	resp := kmsg.NewPtrDescribeLogDirsResponse()
	result := []byte("{}")
	if h.authorizeCluster(c, access.ClusterAction) {
		result = h.Snapshots.Serve(server.ContextUntil(c.PrepareToBlock()), request)
	} else {
		resp.ErrorCode = int16(errcode.ClusterAuthorizationFailed)
	}
	resp.UnknownTags.Set(snapshot.Tag, result)
	return resp
}

// isCordoned reports whether the controller has recorded that dir gets no new replicas.
func (h *Handlers) isCordoned(dir logmanager.DirInfo) bool {
	self := h.Metadata.Image().Broker(h.Config.Self)
	return self != nil && slices.Contains(self.CordonedLogDirs, dir.ID)
}

// addLogDirPartition adds a partition to dir. The current replicas must be added first, with those
// of one topic in a row.
func addLogDirPartition(
	dir *kmsg.DescribeLogDirsResponseDir,
	tp moldau.TopicPartition,
	r logmanager.FutureReplica,
	future bool,
) {
	isTopic := func(t kmsg.DescribeLogDirsResponseDirTopic) bool { return t.Topic == tp.Topic }
	at := len(dir.Topics) - 1
	if future {
		at = slices.IndexFunc(dir.Topics, isTopic)
	}
	if at < 0 || !isTopic(dir.Topics[at]) {
		t := kmsg.NewDescribeLogDirsResponseDirTopic()
		t.Topic = tp.Topic
		at = len(dir.Topics)
		dir.Topics = append(dir.Topics, t)
	}
	p := kmsg.NewDescribeLogDirsResponseDirTopicPartition()
	p.Partition = tp.Partition
	p.Size = r.Size
	p.OffsetLag = r.Lag
	p.IsFuture = future
	t := &dir.Topics[at]
	t.Partitions = append(t.Partitions, p)
}
