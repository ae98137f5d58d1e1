package controller

import (
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// RegistrationState is the input to a broker registration that is not part of the Image.
type RegistrationState struct {
	Fenced                bool // register as fenced until the broker has caught up
	PreviousSessionActive bool // the previous incarnation still has a session
}

// RegisterBroker handles a BrokerRegistration request. A new incarnation gets the next
// metadata log offset as its broker epoch, which exceeds every earlier epoch.
func RegisterBroker(im *metadata.Image, req *kmsg.BrokerRegistrationRequest, s RegistrationState, env Env) (*kmsg.BrokerRegistrationResponse, []schema.Record) {
	resp := req.ResponseKind().(*kmsg.BrokerRegistrationResponse)
	resp.BrokerEpoch = -1
	if code := checkRegistration(im, req, s, env); code != moldau.None {
		resp.ErrorCode = int16(code)
		return resp, nil
	}
	rec := &schema.RegisterBroker{
		Broker: moldau.BrokerID(req.BrokerID), Incarnation: req.IncarnationID, Epoch: moldau.BrokerEpoch(im.Offset() + 1), Fenced: s.Fenced,
	}
	if before := im.Broker(rec.Broker); before != nil && before.Incarnation == rec.Incarnation {
		rec.Epoch = before.Epoch // a retried request
	}
	for _, l := range req.Listeners {
		rec.Endpoints = append(rec.Endpoints, schema.Endpoint{Name: l.Name, Host: l.Host, Port: l.Port, SecurityProtocol: l.SecurityProtocol})
	}
	for _, f := range req.Features {
		rec.Features = append(rec.Features, schema.Feature{Name: f.Name, Min: f.MinSupportedVersion, Max: f.MaxSupportedVersion})
	}
	slices.SortFunc(rec.Features, func(a, b schema.Feature) int { return strings.Compare(a.Name, b.Name) })
	for _, d := range req.LogDirs {
		rec.LogDirs = append(rec.LogDirs, d)
	}
	if req.Rack != nil && *req.Rack != "" {
		rec.Rack = req.Rack
	}
	resp.BrokerEpoch = int64(rec.Epoch)
	return resp, withElections(im, rec)
}

// withElections returns rec followed by the leader elections that it enables.
func withElections(im *metadata.Image, rec schema.Record) []schema.Record {
	recs := []schema.Record{rec}
	next, _ := im.Apply(im.Offset(), im.Epoch(), recs)
	return append(recs, electLeaderless(next)...)
}

func checkRegistration(im *metadata.Image, req *kmsg.BrokerRegistrationRequest, s RegistrationState, env Env) moldau.Code {
	if req.ClusterID != env.ClusterID {
		return moldau.InconsistentClusterID
	}
	if req.BrokerID < 0 || len(req.LogDirs) == 0 {
		return moldau.InvalidRegistration
	}
	self := moldau.BrokerID(req.BrokerID)
	before := im.Broker(self)
	if before != nil && s.PreviousSessionActive && before.Incarnation != req.IncarnationID && !before.ShuttingDown {
		return moldau.DuplicateBrokerRegistration
	}
	for i, dir := range req.LogDirs {
		if isReservedID(dir) || slices.Contains(req.LogDirs[:i], dir) {
			return moldau.InvalidRegistration
		}
	}
	for b := range im.Brokers() {
		if b.ID != self && slices.ContainsFunc(req.LogDirs, func(d [16]byte) bool { return slices.Contains(b.LogDirs, d) }) {
			return moldau.InvalidRegistration
		}
	}
	for name, level := range im.Features() {
		ok := slices.ContainsFunc(req.Features, func(f kmsg.BrokerRegistrationRequestFeature) bool {
			return f.Name == name && f.MinSupportedVersion <= level && level <= f.MaxSupportedVersion
		})
		if !ok {
			return moldau.UnsupportedVersion
		}
	}
	return moldau.None
}

// isReservedID reports whether id is one of the first 100 UUIDs, which Kafka reserves.
func isReservedID(id moldau.DirectoryID) bool {
	last := id[len(id)-1]
	id[len(id)-1] = 0
	return id.IsZero() && last < 100
}

// UnfenceBroker returns the records that unfence a broker and elect it for leaderless partitions
// that it can lead. It returns nil if the broker is not registered or not fenced.
func UnfenceBroker(im *metadata.Image, id moldau.BrokerID) []schema.Record {
	b := im.Broker(id)
	if b == nil || !b.Fenced {
		return nil
	}
	return withElections(im, &schema.UnfenceBroker{Broker: id, Epoch: b.Epoch})
}

// LogDirsOnline returns the record that updates a broker's usable log directories, to which new
// replicas are restricted. It returns nil if epoch is stale or dirs is empty or unchanged.
func LogDirsOnline(im *metadata.Image, id moldau.BrokerID, epoch moldau.BrokerEpoch, dirs []moldau.DirectoryID) []schema.Record {
	b := im.Broker(id)
	if b == nil || b.Epoch != epoch || len(dirs) == 0 || slices.Equal(b.LogDirs, dirs) {
		return nil
	}
	return []schema.Record{&schema.BrokerRegistrationChange{Broker: id, Epoch: epoch, LogDirs: dirs}}
}

// AssignDirectory returns the record that assigns a replica to a log directory. It returns
// nil if the replica does not exist or is already assigned to dir.
func AssignDirectory(im *metadata.Image, broker moldau.BrokerID, topic moldau.TopicID, partition int32, dir moldau.DirectoryID) []schema.Record {
	t := im.TopicByID(topic)
	if t == nil || partition < 0 || int(partition) >= len(t.Partitions) {
		return nil
	}
	p := t.Partitions[partition]
	i := slices.Index(p.Replicas, broker)
	if i < 0 || p.Directory(broker) == dir {
		return nil
	}
	dirs := make([]moldau.DirectoryID, len(p.Replicas))
	copy(dirs, p.Directories)
	dirs[i] = dir
	return []schema.Record{&schema.PartitionChange{
		Partition: partition, TopicID: topic, Leader: schema.NoLeaderChange, Recovering: schema.NoRecoveryChange, Directories: dirs,
	}}
}

// producerIDBlockSize is the number of producer IDs allocated to a broker at a time.
const producerIDBlockSize = 1000

// ProducerIDBlock is a range of Count producer IDs, starting at First, allocated to one broker.
type ProducerIDBlock struct {
	First moldau.ProducerID
	Count int32
}

// AllocateProducerIDs allocates the next block of producer IDs to a broker. It returns
// STALE_BROKER_EPOCH if epoch is not current, and UNKNOWN_SERVER_ERROR if the IDs are exhausted.
func AllocateProducerIDs(im *metadata.Image, broker moldau.BrokerID, epoch moldau.BrokerEpoch) (ProducerIDBlock, moldau.Code, []schema.Record) {
	b := im.Broker(broker)
	if b == nil || b.Epoch != epoch {
		return ProducerIDBlock{}, moldau.StaleBrokerEpoch, nil
	}
	first := im.NextProducerID()
	if first > 1<<63-1-producerIDBlockSize {
		return ProducerIDBlock{}, moldau.UnknownServerError, nil
	}
	rec := &schema.ProducerIDs{Broker: broker, Epoch: epoch, Next: first + producerIDBlockSize}
	return ProducerIDBlock{first, producerIDBlockSize}, moldau.None, []schema.Record{rec}
}
