package controller

import (
	"encoding/json"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// LostHistory tells the controller which numbers a broker's logs have from metadata that the cluster
// has lost, so that it does not give them out again.
type LostHistory struct {
	NextProducerID ident.ProducerID `json:"next_producer_id"`
	Epochs         []UsedEpoch      `json:"epochs"`
	// SkipSchemaIDs is set because the lost metadata may have given out any number of schema IDs. It
	// also deletes the delegation tokens, because that metadata may have revoked some.
	SkipSchemaIDs bool `json:"skip_schema_ids,omitempty"`
}

// UsedEpoch is the newest leader epoch in the log of a partition.
type UsedEpoch struct {
	Topic     ident.TopicID     `json:"topic"`
	Partition int32             `json:"partition"`
	Epoch     ident.LeaderEpoch `json:"epoch"`
}

// Request returns the request that carries h. The broker repeats it until it has no error.
func (h LostHistory) Request(broker ident.BrokerID, epoch ident.BrokerEpoch) *wire.PrivateRequest {
	encoded, _ := json.Marshal(h) // integers and UUIDs always encode
	req := wire.NewPrivateRequest(wire.ReportLostHistory, encoded)
	req.Broker, req.Epoch = broker, epoch
	return req
}

// skipLostHistory returns the records that move the IDs and leader epochs past an encoded
// LostHistory. Each record raises an epoch by one.
// The code is REQUEST_TIMED_OUT if more records are needed than fit into one entry.
func skipLostHistory(im *metadata.Image, sender *metadata.Broker, encoded []byte) (errcode.Code, []staterecord.Record) {
	var h LostHistory
	if wire.UnmarshalStrict(encoded, &h) != nil {
		return errcode.InvalidRequest, nil
	}
	var recs []staterecord.Record
	if h.NextProducerID > im.NextProducerID() {
		recs = append(recs, &staterecord.ProducerIDs{Broker: sender.ID, Epoch: sender.Epoch, Next: h.NextProducerID})
	}
	if h.SkipSchemaIDs {
		recs = append(recs, im.SkipLostSchemaIDs())
		recs = append(recs, RemoveAllTokens(im)...)
	}
	if len(recs) >= operationRecordsMax {
		return errcode.RequestTimedOut, recs[:operationRecordsMax]
	}
	for _, used := range h.Epochs {
		t := im.TopicByID(used.Topic)
		if t == nil || used.Partition < 0 || int(used.Partition) >= len(t.Partitions) {
			continue
		}
		p := t.Partitions[used.Partition]
		raise := staterecord.NewPartitionChange()
		raise.TopicID = t.ID
		raise.Partition = used.Partition
		raise.Leader = p.Leader // naming a leader raises the epoch, even if it is the same one
		for epoch := p.LeaderEpoch; epoch <= used.Epoch; epoch++ {
			if len(recs) == operationRecordsMax {
				return errcode.RequestTimedOut, recs
			}
			recs = append(recs, raise)
		}
	}
	return errcode.None, recs
}

// producerIDGapBlocks is the most blocks of producer IDs that a new active controller skips.
const producerIDGapBlocks = 1 << 16

// ProducerIDFloor returns the lowest producer ID that a controller allocates if it has become active
// with im. It skips a random number of IDs, because it cannot know whether a quorum has allocated the
// next ones and then lost that change. A log from that time would drop a new producer's batches as
// duplicates. A single broker reports a LostHistory before it allocates any.
func ProducerIDFloor(im *metadata.Image, random uint64) ident.ProducerID {
	// A new cluster starts at ID 0, as in Kafka. One that has lost its very first allocation looks
	// the same, and relies on the LostHistory of the broker that has used those IDs.
	isNewCluster := im.NextProducerID() == 0
	if im.BrokerCount() <= 1 || isNewCluster {
		return 0
	}
	return im.NextProducerID() + ident.ProducerID(random%producerIDGapBlocks)*producerIDBlockSize
}
