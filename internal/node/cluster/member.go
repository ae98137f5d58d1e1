package cluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/schema"
)

// Member is a broker that is registered in the cluster.
type Member struct {
	metadata *Metadata
	id       moldau.BrokerID
	epoch    moldau.BrokerEpoch
}

// Registration describes a broker to the controller.
type Registration struct {
	ClusterID   string
	Incarnation moldau.UUID       // new for every start
	Listeners   []config.Listener // as advertised to clients
	LogDirs     []moldau.DirectoryID
}

// Register writes the bootstrap records of a new cluster, if needed, and the broker's registration.
// The registration has a new incarnation ID, so applying it bumps the leader epoch of every
// partition that the broker leads.
func (c *Metadata) Register(cfg Config, r Registration) (*Member, error) {
	if c.IsEmpty() {
		if err := c.changeAndWait(func(*metadata.Image) []schema.Record { return controller.Bootstrap() }); err != nil {
			return nil, fmt.Errorf("cannot bootstrap cluster metadata: %w", err)
		}
	}
	m, req := &Member{metadata: c, id: cfg.Static.NodeID}, r.request(cfg.Static)
	var code moldau.Code
	err := c.changeAndWait(func(head *metadata.Image) []schema.Record {
		resp, recs := controller.RegisterBroker(head, req, controller.NewSessions(time.Hour, time.Time{}), time.Time{}, controller.Env{
			ClusterID: r.ClusterID, Config: cfg.Static, Static: cfg.Properties,
		})
		code, m.epoch = moldau.Code(resp.ErrorCode), moldau.BrokerEpoch(resp.BrokerEpoch)
		return recs
	})
	if err != nil {
		return nil, fmt.Errorf("cannot register the broker: %w", err)
	}
	if code != moldau.None {
		return nil, fmt.Errorf("cannot register broker %d: %s", m.id, code)
	}
	if err := c.changeAndWait(func(head *metadata.Image) []schema.Record { return m.heartbeat(head, nil) }); err != nil {
		return nil, fmt.Errorf("cannot unfence the broker: %w", err)
	}
	if err := c.changeAndWait(controller.Upgrade); err != nil {
		return nil, fmt.Errorf("cannot finalize new features: %w", err)
	}
	return m, nil
}

func (r Registration) request(cfg *config.Broker) *kmsg.BrokerRegistrationRequest {
	req := kmsg.NewPtrBrokerRegistrationRequest()
	req.BrokerID, req.ClusterID, req.IncarnationID = int32(cfg.NodeID), r.ClusterID, r.Incarnation
	req.PreviousBrokerEpoch = -1
	if cfg.Rack != "" {
		req.Rack = &cfg.Rack
	}
	for _, l := range r.Listeners {
		req.Listeners = append(req.Listeners, kmsg.BrokerRegistrationRequestListener{Name: l.Name, Host: l.Host, Port: uint16(l.Port)})
	}
	for _, f := range controller.SupportedFeatures() {
		req.Features = append(req.Features, kmsg.BrokerRegistrationRequestFeature{
			Name: f.Name, MinSupportedVersion: f.Min, MaxSupportedVersion: f.Max,
		})
	}
	for _, id := range r.LogDirs {
		req.LogDirs = append(req.LogDirs, id)
	}
	return req
}

// Epoch returns the broker epoch that the registration was given.
func (m *Member) Epoch() moldau.BrokerEpoch { return m.epoch }

// AssignDirectory records the log directory that holds the broker's replica of a partition. It does
// not block; done receives the result.
func (m *Member) AssignDirectory(topic moldau.TopicID, partition int32, dir moldau.DirectoryID, done func(error)) {
	m.metadata.Change(func(head *metadata.Image) []schema.Record {
		_, recs := controller.AssignReplicasToDirs(head, &kmsg.AssignReplicasToDirsRequest{
			BrokerID: int32(m.id), BrokerEpoch: int64(m.epoch),
			Directories: []kmsg.AssignReplicasToDirsRequestDirectory{{ID: dir, Topics: []kmsg.AssignReplicasToDirsRequestDirectoryTopic{{
				TopicID: topic, Partitions: []kmsg.AssignReplicasToDirsRequestDirectoryTopicPartition{{Partition: partition}},
			}}}},
		})
		return recs
	}, done)
}

// ReportOnlineDirs records which of the broker's log directories are still online. It does not
// block; done receives the result.
func (m *Member) ReportOnlineDirs(online []moldau.DirectoryID, done func(error)) {
	m.metadata.Change(func(head *metadata.Image) []schema.Record {
		var offline [][16]byte
		for _, dir := range head.Broker(m.id).LogDirs {
			if !slices.Contains(online, dir) {
				offline = append(offline, dir)
			}
		}
		return m.heartbeat(head, offline)
	}, done)
}

func (m *Member) heartbeat(head *metadata.Image, offline [][16]byte) []schema.Record {
	req := &kmsg.BrokerHeartbeatRequest{BrokerID: int32(m.id), BrokerEpoch: int64(m.epoch), CurrentMetadataOffset: int64(head.Offset()), OfflineLogDirs: offline}
	_, recs := controller.BrokerHeartbeat(head, req, controller.NewSessions(time.Hour, time.Time{}), time.Time{})
	return recs
}
