package api

import (
	"cmp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/tier"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// listDeleted returns what is kept of the topics that the caller may describe. Their configs need
// ALTER on the cluster, like an undelete.
func (h *Handlers) listDeleted(c *server.Call, req wire.ListDeletedRequest) (wire.DeletedRecords, error) {
	slices.Sort(req.Topics)
	selects := func(topic string) bool {
		_, isNamed := slices.BinarySearch(req.Topics, topic)
		return (isNamed || req.Topics == nil) && h.canSeeTopic(c, topic)
	}
	im := h.Metadata.Image() // first, so that the logs of its deleted topics are listed or pending
	result, logs := h.Logs.DescribeUndelete(selects)
	for _, s := range logs {
		result.Logs = append(result.Logs, h.describeSetAside(s))
	}
	for t := range im.TieredTopics() {
		if selects(t.Name) && keepsExpiredObjects(im, t, h.Env.ClusterClock().Now(), result.Retention) {
			result.WithExpiredObjects = append(result.WithExpiredObjects, t.Name)
		}
	}
	seesConfigs := h.isAuthorizedOnCluster(c, access.Alter)
	for t := range im.DeletedTopics() {
		if selects(t.Name) {
			result.Topics = append(result.Topics, h.describeDeleted(im, t, seesConfigs))
		}
	}
	result.Restored = map[string]wire.RestoredTopic{}
	for _, name := range req.Topics {
		if t := im.Topic(name); t != nil && t.Restoration != nil && selects(name) {
			result.Restored[name] = h.describeRestoredTopic(t)
		}
	}
	return result, nil
}

func (h *Handlers) describeDeleted(im *metadata.Image, t *metadata.DeletedTopic, withConfigs bool) wire.DeletedTopic {
	d := wire.DeletedTopic{
		Topic:       t.Name,
		TopicID:     t.ID,
		Time:        time.UnixMilli(t.DeletedMs),
		Partitions:  int32(len(t.Partitions)),
		Replicas:    int16(t.Partitions[0].ReplicationFactor()),
		RetentionMs: -1,
	}
	for n := range d.Partitions {
		d.RemoteBytes += t.RemoteLog(n).Bytes()
		for first := range t.RemoteLog(n).All() {
			ms := int64(tier.RetentionTime(first))
			d.OldestSegmentMs = min(cmp.Or(d.OldestSegmentMs, ms), ms)
			break
		}
	}
	if !withConfigs {
		return d
	}
	d.Configs = t.Configs
	layers := controller.BrokerConfig(im, h.controllerEnv())
	layers.Resource = t.Configs
	resolved, _ := config.ResolveTopic(layers) // validated when they were set
	if resolved.CleanupPolicy.Has(config.CleanupDelete) {
		d.RetentionMs = resolved.RetentionMs
	}
	return d
}

func (h *Handlers) describeRestoredTopic(t *metadata.Topic) wire.RestoredTopic {
	r := wire.RestoredTopic{TopicID: t.ID, Time: time.UnixMilli(t.Restoration.RestoredMs), Ends: map[int32]int64{}}
	for n := range t.Restoration.Partitions {
		p := h.Partitions.Get(t.ID, n)
		if p == nil || !p.IsLeader() || !p.Serving() || len(p.InterruptedTxns()) > 0 {
			continue
		}
		log := p.Log()
		if log == nil || !p.HighWatermarkCaughtUp() {
			continue
		}
		r.Ends[n] = int64(log.End())
		for _, a := range p.AbortedTxns() {
			r.Aborted = append(r.Aborted, wire.AbortedRecords{
				Producer:    a.Producer,
				Partition:   n,
				FirstOffset: int64(a.First),
				LastOffset:  int64(a.Last),
				IsUnknown:   a.IsUnknown,
			})
		}
	}
	return r
}

// restoreTopic needs the permissions with which the caller could also copy the records to a new topic.
func (h *Handlers) restoreTopic(c *server.Call, req wire.RestoreTopicRequest) server.Pending {
	needed := []access.Operation{access.Read, access.Write, access.AlterConfigs}
	if !h.isAuthorizedOnCluster(c, access.Create) {
		needed = append(needed, access.Create)
	}
	if req.Replace && !h.isAuthorizedOnCluster(c, access.Delete) {
		needed = append(needed, access.Delete)
	}
	for _, op := range needed {
		if !h.authorizeTopic(c, op, req.Topic) {
			return respondNow(adminop.Failure(topicDenial(op)), c.Version)
		}
	}
	inputs := h.controllerEnv()
	return changeMetadata(h, c, func(head *metadata.Image) (kmsg.Response, []staterecord.Record) {
		now, _ := h.Controller.Now(head)
		inputs.NowMs = now.UnixMilli()
		recs, err := controller.RestoreTopic(head, req, inputs)
		return adminop.RestoreTopic.Response(adminop.None{}, err), recs
	})
}

func (h *Handlers) checkRestoreTopic(c *server.Call, req wire.RestoreTopicRequest) server.Pending {
	req.DryRun = true
	return h.restoreTopic(c, req)
}

// purgeDeleted lets the brokers delete now the topics and objects that are kept under a name.
func (h *Handlers) purgeDeleted(c *server.Call, topic string) server.Pending {
	if !h.authorizeTopic(c, access.Delete, topic) {
		return respondNow(adminop.Failure(topicDenial(access.Delete)), c.Version)
	}
	return changeMetadata(h, c, func(head *metadata.Image) (kmsg.Response, []staterecord.Record) {
		if head.Protected(topic) && head.Tiered(topic) { // otherwise nothing of the existing topic goes
			return adminop.Failure(protectedError(topic)), nil
		}
		return adminop.PurgeDeleted.Response(adminop.None{}, nil), controller.PurgeDeleted(head, topic)
	})
}

// keepsExpiredObjects reports whether the bucket still has objects that retention has dropped from t.
func keepsExpiredObjects(im *metadata.Image, t *metadata.Topic, now time.Time, period time.Duration) bool {
	for n := range int32(len(t.Partitions)) {
		if tier.KeptFrom(im.RemoteLog(t.ID, n), now, period) != tier.NothingKept {
			return true
		}
	}
	return false
}
