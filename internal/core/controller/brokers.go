package controller

import (
	"encoding/binary"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// RegisterBroker handles a BrokerRegistration request. A new incarnation starts fenced and
// gets the next metadata log offset as its broker epoch, which exceeds every earlier epoch.
//
// The broker leaves every ISR. It also leaves the ELR of each partition in which it may have lost
// records (KIP-966). If those changes do not fit into one batch, RegisterBroker returns the first of
// them with REQUEST_TIMED_OUT, and the broker's next attempt continues.
func RegisterBroker(
	im *metadata.Image, req *kmsg.BrokerRegistrationRequest, s *Sessions, now time.Time, env Env,
) (*kmsg.BrokerRegistrationResponse, []staterecord.Record) {
	// The sessions have their own clock, which excludes pauses of the controller.
	s.advance(now)
	resp := req.ResponseKind().(*kmsg.BrokerRegistrationResponse)
	resp.BrokerEpoch = -1
	if code := checkRegistration(im, req, s, env); code != errcode.None {
		resp.ErrorCode = int16(code)
		return resp, nil
	}
	rec := registrationRecord(req, ident.BrokerEpoch(im.Offset()+1))
	// A broker without remote storage could not serve the tiered topics (O-45).
	if !hasRemoteStorage(rec.Settings) && hasTieredTopics(im) {
		resp.ErrorCode = int16(errcode.InvalidConfig)
		return resp, nil
	}
	before := im.Broker(rec.Broker)
	if before != nil && before.Incarnation == rec.Incarnation { // a retried request
		resp.BrokerEpoch = int64(before.Epoch)
		return resp, nil
	}
	mustWait := s.noteNewProcess(im, before)
	if mustWait { // a new controller first fences all dead brokers together
		resp.ErrorCode = int16(errcode.RequestTimedOut)
		return resp, nil
	}
	batch := newChangeBatch(im, s)
	batch.lostRecords = lostInRestart(before, rec, req)
	// The partition changes see the broker as it will be once it is registered.
	batch.brokers[rec.Broker] = &metadata.Broker{
		ID:       rec.Broker,
		Fenced:   true,
		LogDirs:  rec.LogDirs,
		Settings: rec.Settings,
	}
	s.brokers[rec.Broker] = session{contacted: true, lastContact: s.clock}
	batch.reconcile() // updates the ISR, ELR and leader of every partition
	if batch.full() {
		// The new process is not registered yet, so it must not have a session. The old one is
		// fenced meanwhile.
		delete(s.brokers, rec.Broker)
		resp.ErrorCode = int16(errcode.RequestTimedOut)
		if before != nil {
			batch.recs = append(batch.recs, &staterecord.FenceBroker{Broker: before.ID, Epoch: before.Epoch})
		}
		return resp, batch.recs
	}
	// Unlike in Kafka, applying a registration raises the leader epoch of each partition that the
	// broker leads, so that consumers can detect lost records (docs/internals/replication.md). It comes last, when the
	// broker has given up all partitions but those without another replica.
	resp.BrokerEpoch = int64(rec.Epoch)
	return resp, append(batch.recs, rec)
}

// lostInRestart returns a function that reports whether a replica may have lost records in the
// restart of the broker that registers with req and rec. before is its old registration, or nil.
func lostInRestart(
	before *metadata.Broker, rec *staterecord.RegisterBroker, req *kmsg.BrokerRegistrationRequest,
) func(*partitionChange, ident.BrokerID) bool {
	if before == nil {
		return func(_ *partitionChange, id ident.BrokerID) bool { return id == rec.Broker }
	}
	isMissing := func(d ident.DirectoryID) bool { return !slices.Contains(rec.LogDirs, d) }
	lostDirectory := slices.ContainsFunc(before.LogDirs, isMissing)
	keptAllWrites := ident.BrokerEpoch(req.PreviousBrokerEpoch) == before.Epoch
	synced := syncedTopics(req, before.Epoch)
	return func(c *partitionChange, id ident.BrokerID) bool {
		lostWrites := !keptAllWrites && !synced[c.topic.ID]
		// A replica whose directory is not recorded may have been in the missing one.
		mayBeInLostDirectory := lostDirectory && c.directory(id).IsZero()
		return id == rec.Broker && (lostWrites || mayBeInLostDirectory)
	}
}

func registrationRecord(req *kmsg.BrokerRegistrationRequest, epoch ident.BrokerEpoch) *staterecord.RegisterBroker {
	rec := &staterecord.RegisterBroker{
		Broker:      ident.BrokerID(req.BrokerID),
		Incarnation: req.IncarnationID,
		Epoch:       epoch,
		Fenced:      true,
	}
	for _, l := range req.Listeners {
		rec.Endpoints = append(rec.Endpoints, staterecord.Endpoint{
			Name:             l.Name,
			Host:             l.Host,
			Port:             l.Port,
			SecurityProtocol: l.SecurityProtocol,
		})
	}
	for _, f := range req.Features {
		rec.Features = append(rec.Features, staterecord.Feature{
			Name: f.Name,
			Min:  f.MinSupportedVersion,
			Max:  f.MaxSupportedVersion,
		})
	}
	slices.SortFunc(rec.Features, func(a, b staterecord.Feature) int { return strings.Compare(a.Name, b.Name) })
	for _, d := range req.LogDirs {
		rec.LogDirs = append(rec.LogDirs, d)
	}
	if req.Rack != nil && *req.Rack != "" {
		rec.Rack = req.Rack
	}
	for line := range strings.Lines(string(wire.TaggedField(&req.UnknownTags, wire.SettingsTag))) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		rec.Settings = append(rec.Settings, staterecord.Setting{Name: name, Value: value})
	}
	return rec
}

func checkRegistration(im *metadata.Image, req *kmsg.BrokerRegistrationRequest, s *Sessions, env Env) errcode.Code {
	if req.ClusterID != env.ClusterID {
		return errcode.InconsistentClusterID
	}
	if req.BrokerID < 0 || len(req.LogDirs) == 0 {
		return errcode.InvalidRegistration
	}
	self := ident.BrokerID(req.BrokerID)
	before := im.Broker(self)
	if before != nil && before.Incarnation != req.IncarnationID && s.isConnected(before) {
		return errcode.DuplicateBrokerRegistration
	}
	for i, dir := range req.LogDirs {
		if isReservedID(dir) || slices.Contains(req.LogDirs[:i], dir) {
			return errcode.InvalidRegistration
		}
	}
	for b := range im.Brokers() {
		isRegistered := func(d [16]byte) bool { return slices.Contains(b.LogDirs, d) }
		if b.ID != self && slices.ContainsFunc(req.LogDirs, isRegistered) {
			return errcode.InvalidRegistration
		}
	}
	for name, level := range im.Features() {
		ok := slices.ContainsFunc(req.Features, func(f kmsg.BrokerRegistrationRequestFeature) bool {
			return f.Name == name && f.MinSupportedVersion <= level && level <= f.MaxSupportedVersion
		})
		if !ok {
			return errcode.UnsupportedVersion
		}
	}
	return errcode.None
}

// isReservedID reports whether id is one of the first 100 UUIDs, which Kafka reserves.
func isReservedID(id ident.DirectoryID) bool {
	last := id[len(id)-1]
	id[len(id)-1] = 0
	return id.IsZero() && last < 100
}

// UnregisterBroker removes a broker's registration. Its replicas stay assigned to it, but leave
// every ISR and ELR. If those changes do not fit into one batch, the periodic Maintain makes the
// rest. A broker that is still running stops once it sees the change.
func UnregisterBroker(
	im *metadata.Image, req *kmsg.UnregisterBrokerRequest,
) (*kmsg.UnregisterBrokerResponse, []staterecord.Record) {
	resp := req.ResponseKind().(*kmsg.UnregisterBrokerResponse)
	b := im.Broker(ident.BrokerID(req.BrokerID))
	if b == nil {
		apiErrorf(errcode.BrokerIDNotRegistered, "broker %d is not registered", req.BrokerID).writeTo(&resp.ErrorCode,
			&resp.ErrorMessage)
		return resp, nil
	}
	batch := newChangeBatch(im, nil /* sessions */)
	batch.changeBroker(b.ID, &staterecord.UnregisterBroker{Broker: b.ID, Epoch: b.Epoch})
	batch.reconcile() // updates the ISR, ELR and leader of every partition
	// A drained broker is cordoned. A new node that is given its ID must not inherit that.
	res := metadata.Resource{Type: staterecord.BrokerResource, Name: strconv.Itoa(int(b.ID))}
	if _, ok := im.Config(res)[cordonKey]; ok {
		// A Config record without a value deletes the key.
		batch.recs = append(batch.recs, &staterecord.Config{
			ResourceType: res.Type,
			ResourceName: res.Name,
			Name:         cordonKey,
		})
	}
	return resp, batch.recs
}

// currentBroker returns the broker that sent a request, or nil if its epoch is stale.
func currentBroker(im *metadata.Image, id int32, epoch int64) *metadata.Broker {
	if b := im.Broker(ident.BrokerID(id)); b != nil && b.Epoch == ident.BrokerEpoch(epoch) {
		return b
	}
	return nil
}

// producerIDBlockSize is the number of producer IDs allocated to a broker at a time.
const producerIDBlockSize = 1000

// A cluster with remote storage allocates producer IDs from a random one of many ranges. It may
// attach a topic of another cluster, with the state of that cluster's producers. A producer that
// already has one of their IDs would then see its records rejected or dropped as duplicates. The IDs
// stay below 2^53, which JSON numbers represent exactly.
const (
	producerIDRange  = 1 << 32
	producerIDRanges = 1 << 20
)

// AllocateProducerIDs allocates the next block of producer IDs to a broker. It returns
// STALE_BROKER_EPOCH if the epoch is not current, and UNKNOWN_SERVER_ERROR if the IDs are exhausted.
// The block starts at floor or above, with which a new controller skips IDs that may be in use.
func AllocateProducerIDs(
	im *metadata.Image, req *kmsg.AllocateProducerIDsRequest, floor ident.ProducerID,
) (*kmsg.AllocateProducerIDsResponse, []staterecord.Record) {
	resp := req.ResponseKind().(*kmsg.AllocateProducerIDsResponse)
	b := currentBroker(im, req.BrokerID, req.BrokerEpoch)
	first := max(im.NextProducerID(), floor)
	switch {
	case b == nil:
		resp.ErrorCode = int16(errcode.StaleBrokerEpoch)
		return resp, nil
	case first > math.MaxInt64-producerIDBlockSize:
		resp.ErrorCode = int16(errcode.UnknownServerError)
		return resp, nil
	case first < producerIDRange && hasRemoteStorage(b.Settings):
		random := binary.BigEndian.Uint32(b.Incarnation[:]) // an incarnation is a random UUID
		first = producerIDRange * (1 + ident.ProducerID(random%producerIDRanges))
	}
	resp.ProducerIDStart = int64(first)
	resp.ProducerIDLen = producerIDBlockSize
	return resp, []staterecord.Record{&staterecord.ProducerIDs{
		Broker: b.ID,
		Epoch:  b.Epoch,
		Next:   first + producerIDBlockSize,
	}}
}
