package api

// WriteTxnMarkers (key 27), versions 0–2
//
// Behaviour: Writes commit or abort markers to partitions. It is used by coordinators on other
// brokers and by operators who abort a hanging transaction (T-14). A coordinator epoch below the
// latest that the partition has seen returns TRANSACTION_COORDINATOR_FENCED (L-27). A marker that
// is not committed within 5 s returns REQUEST_TIMED_OUT.
// Version notes: v2 adds the transaction version, which shows whether the marker's epoch was bumped
// (KIP-890).
// Differs from Apache: A negative producer ID or epoch returns INVALID_REQUEST. Apache Kafka
// rejects only -1, with UNKNOWN_SERVER_ERROR.

import (
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/coordinator/transactions"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// markerCommitTimeout is how long a response waits for a marker to commit in all its partitions.
const markerCommitTimeout = 5 * time.Second

func writeTxnMarkers(h *Handlers, c *server.Call, req *kmsg.WriteTxnMarkersRequest) server.Pending {
	// Either permission is enough. Only the second check audits a denial.
	authorized := h.isAuthorizedOnCluster(c, access.ClusterAction) || h.authorizeCluster(c, access.Alter)
	req.Markers = slices.DeleteFunc(req.Markers, func(m kmsg.WriteTxnMarkersRequestMarker) bool {
		return !slices.ContainsFunc(m.Topics, func(t kmsg.WriteTxnMarkersRequestMarkerTopic) bool {
			return len(t.Partitions) > 0
		})
	})
	// An internal caller is the coordinator on another broker. Only an operator's request is
	// audited and waits for its partitions. A coordinator retries, and one partition must not delay
	// its other markers.
	if authorized && !c.Internal() {
		for _, m := range req.Markers {
			for _, t := range m.Topics {
				h.auditRequest(c, "topic", t.Topic, "end the transaction of producer %d in partitions %v, commit=%t",
					m.ProducerID, t.Partitions, m.Committed)
			}
		}
		h.awaitMarkerPartitions(c, req)
	}
	resp := kmsg.NewPtrWriteTxnMarkersResponse()
	return startFanOut(len(req.Markers), func(i int, done func()) (cancel func()) {
		m := &req.Markers[i]
		resp.Markers = append(resp.Markers, kmsg.WriteTxnMarkersResponseMarker{ProducerID: m.ProducerID})
		rejectCode := errcode.None
		if !authorized {
			rejectCode = errcode.ClusterAuthorizationFailed
		} else if m.ProducerID < 0 || m.ProducerEpoch < 0 {
			rejectCode = errcode.InvalidRequest
		}
		var partitions []moldau.TopicPartition
		var codeFields []*int16 // the error code in resp of each of partitions
		for _, t := range m.Topics {
			out := kmsg.WriteTxnMarkersResponseMarkerTopic{
				Topic:      t.Topic,
				Partitions: make([]kmsg.WriteTxnMarkersResponseMarkerTopicPartition, len(t.Partitions)),
			}
			for j, index := range t.Partitions {
				partitions = append(partitions, moldau.TopicPartition{Topic: t.Topic, Partition: index})
				out.Partitions[j].Partition = index
				out.Partitions[j].ErrorCode = int16(rejectCode)
				codeFields = append(codeFields, &out.Partitions[j].ErrorCode)
			}
			resp.Markers[i].Topics = append(resp.Markers[i].Topics, out)
		}
		if rejectCode != errcode.None {
			done()
			return nil
		}
		// The timeout and the append race to finish, and the first one sets the codes.
		var once sync.Once
		finish := func(code func(j int) errcode.Code) {
			once.Do(func() {
				for j, field := range codeFields {
					*field = int16(code(j))
				}
				done()
			})
		}
		timer := h.Env.Clock.AfterFunc(markerCommitTimeout, func() {
			finish(func(int) errcode.Code { return errcode.RequestTimedOut })
		})
		h.Markers.AppendMarkers(coordinator.Marker{
			Producer:         producerOf(m.ProducerID, m.ProducerEpoch),
			Commit:           m.Committed,
			CoordinatorEpoch: m.CoordinatorEpoch,
			EpochBumped:      int16(m.TransactionVersion) >= transactions.V2,
		}, partitions, func(codes []errcode.Code) {
			timer.Stop()
			finish(func(j int) errcode.Code { return codes[j] })
		})
		return func() { timer.Stop() }
	}).respond(c, func() kmsg.Response { return resp })
}

// awaitMarkerPartitions waits until the request's partitions are writable. A partition that has
// never been written must create its files first.
func (h *Handlers) awaitMarkerPartitions(c *server.Call, req *kmsg.WriteTxnMarkersRequest) {
	im := h.Metadata.Image()
	deadline := c.Arrived.Add(h.Config.RequestTimeout)
	for _, m := range req.Markers {
		for _, t := range m.Topics {
			for _, index := range t.Partitions {
				p, code := h.leaderPartition(im.Topic(t.Topic), index)
				if code == errcode.None && !h.awaitSignal(c, p.Writable(), deadline) {
					return
				}
			}
		}
	}
}
