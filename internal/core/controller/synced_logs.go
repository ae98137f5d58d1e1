package controller

import (
	"bytes"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// SyncedLogs names the logs for which a broker vouches after a power loss. Each record that these replicas have
// confirmed up to the broker epoch was synced first, and the journals were whole. They stay eligible leader
// replicas, as all logs do after a kill.
//
// Only the broker can know that. A topic's config may have changed since, and says nothing about the journal.
type SyncedLogs struct {
	Epoch  ident.BrokerEpoch // of the previous process
	Topics map[ident.TopicID]bool
}

// wire.SyncedLogsTag of BrokerRegistration, which Apache Kafka does not have, holds:
//
//	broker epoch (8) | topic ID (16) ...
const syncedEpochBytes = 8

func (s SyncedLogs) addTo(req *kmsg.BrokerRegistrationRequest) {
	if len(s.Topics) == 0 {
		return
	}
	b := binary.BigEndian.AppendUint64(nil, uint64(s.Epoch))
	byID := func(a, b ident.TopicID) int { return bytes.Compare(a[:], b[:]) }
	for _, id := range slices.SortedFunc(maps.Keys(s.Topics), byID) {
		b = append(b, id[:]...)
	}
	req.UnknownTags.Set(wire.SyncedLogsTag, b)
}

// syncedTopics returns the topics for which a registration vouches in the given broker epoch.
func syncedTopics(req *kmsg.BrokerRegistrationRequest, epoch ident.BrokerEpoch) map[ident.TopicID]bool {
	b := wire.TaggedField(&req.UnknownTags, wire.SyncedLogsTag)
	if len(b) < syncedEpochBytes || ident.BrokerEpoch(binary.BigEndian.Uint64(b)) != epoch {
		return nil
	}
	const idBytes = len(ident.TopicID{})
	topics := make(map[ident.TopicID]bool, len(b)/idBytes)
	for b = b[syncedEpochBytes:]; len(b) >= idBytes; b = b[idBytes:] {
		topics[ident.TopicID(b)] = true
	}
	return topics
}
