package api

// ShareFetch (key 78), versions 1–2
//
// Behaviour: Applies the acknowledgements of the request, and locks available records of the
// session's partitions for the member (KIP-932, G-52). The response holds the batches of those
// records, and is sent once the share coordinator has stored the state. Without records, the
// request waits for its turn among the members. Epoch 0 opens a session and -1 closes it. A session
// also ends with its connection, and its records are then released (G-53).
// Version notes: v2 adds the strict limit of records (KIP-1206) and the renewal of locks
// (KIP-1222).
// Differs from Apache: A consumer over its byte quota acquires nothing, so throttling spends no
// delivery, and its throttle time is at most a second. The records of a response that is not sent
// spend none either. Acquired ranges exclude transaction markers, aborted records and compacted
// offsets, and are not split by batch_size. An acknowledgement at a former leader gets
// NOT_LEADER_OR_FOLLOWER. A session cannot have many more partitions than the cluster. A connection
// has at most 16 sessions. If all sessions are in use, the principal and address with the most lose
// one, if they have at least two more than the caller. Otherwise the response is
// SHARE_SESSION_LIMIT_REACHED. With the epoch -2147483648 a request counts as a session only while
// it runs, and its locks outlive the connection. A member of a queue may get fewer records, and
// wait less, than it asks for (G-55). The default of share.isolation.level is read_committed.
// A queue does not deliver a record whose header moldau.delay.ms is malformed or exceeds 15 minutes. It
// becomes a dead letter, or is held if there is no dead-letter topic.

import (
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	coreshare "github.com/moldau/moldau/internal/core/share"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/listener/quota"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/node/read/logreader"
	"github.com/moldau/moldau/internal/node/share"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/wire"
)

// shareThrottleMax limits the throttle time of a ShareFetch. A muted consumer cannot acknowledge,
// so its locks would expire. It acquires nothing while it is over its quota, however often it asks.
const shareThrottleMax = time.Second

// shareFetchOp is the state of one ShareFetch request.
type shareFetchOp struct {
	handlers  *Handlers
	client    *server.Peer
	operation *share.Operation // applies the acknowledgements and acquires the records
	payer     *quota.Client    // nil unless the records are charged to a consumer_byte_rate
	knowsTags bool             // the member has sent one of Moldau's own
}

func shareFetch(h *Handlers, c *server.Call, req *kmsg.ShareFetchRequest) server.Pending {
	request, code, message := h.newShareRequest(c, req.GroupID, req.MemberID, req.ShareSessionEpoch, &req.UnknownTags)
	if code == errcode.None {
		addShareFetchPartitions(request, req)
		code, message = checkShareFetch(request, req)
	}
	if code != errcode.None {
		return server.Now(shareFetchError(code, message))
	}
	f := &shareFetchOp{handlers: h, client: c.Peer, knowsTags: request.IsRenewing}
	request.Fetch = h.shareFetchLimits(c, req)
	throttle := f.applyQuota(c, request)
	// Both epochs need a new session: NoShareSession (-2147483648) takes one while the request
	// runs. If all are in use, the owner with the most may lose one.
	if request.Epoch == share.OpeningEpoch || request.Epoch == wire.NoShareSession {
		request.Owner = c.Peer.Principal + " " + c.Peer.Remote
	}
	if request.Epoch == share.OpeningEpoch && !request.IsRenewing {
		request.IdleTimeout = idleTimeoutOf(c.Peer)
	}
	f.operation, code = h.beginShareRequest(c, request)
	switch code {
	case errcode.None:
		// The connection waits for the operation and then calls write, or Abandon if it closes first.
		return server.Poll(waitUntilClosed(f.operation), f.write, f.operation.Abandon).Throttled(throttle)
	case errcode.ShareSessionLimitReached: // delayed, because the client retries at once (G-53)
		wait := func(closed <-chan struct{}) {
			_ = env.Sleep(server.ContextUntil(closed), h.Env.Clock, shareFetchWait(req)) // the server sees the close
		}
		return server.Poll(wait, shareFetchError(code, "" /* message */), nil /* cancel */)
	}
	return server.Now(shareFetchError(code, "" /* message */))
}

func addShareFetchPartitions(request *share.Request, req *kmsg.ShareFetchRequest) {
	request.MayRenew = req.IsRenewAck
	req.UnknownTags.Each(func(tag uint32, _ []byte) {
		request.IsRenewing = request.IsRenewing || tag == wire.KeepLocksTag
	})
	for _, topic := range req.Topics {
		for _, p := range topic.Partitions {
			id := share.PartitionID{Topic: topic.TopicID, Index: p.Partition}
			request.Add = append(request.Add, id)
			for _, b := range p.AcknowledgementBatches {
				request.Acknowledgements[id] = append(request.Acknowledgements[id], coreshare.Acknowledgement{
					First: moldau.Offset(b.FirstOffset),
					Last:  moldau.Offset(b.LastOffset),
					Types: b.AcknowledgeTypes,
				})
			}
		}
	}
	for _, topic := range req.ForgottenTopicsData {
		for _, index := range topic.Partitions {
			request.Forget = append(request.Forget, share.PartitionID{Topic: topic.TopicID, Index: index})
		}
	}
}

// checkShareFetch rejects contradictory fields (G-53, G-54).
func checkShareFetch(request *share.Request, req *kmsg.ShareFetchRequest) (code errcode.Code, message string) {
	asksForRecords := req.MaxBytes != 0 || req.MinBytes != 0 || req.MaxRecords != 0 || req.MaxWaitMillis != 0
	mode := coreshare.Mode(req.ShareAcquireMode)
	switch {
	case req.IsRenewAck && asksForRecords:
		return errcode.InvalidRequest, "a request that renews locks must set its wait and its limits to 0"
	case mode != coreshare.BatchOptimized && mode != coreshare.RecordLimit:
		return errcode.InvalidRequest, "the acquire mode must be 0 or 1"
	case request.Epoch == share.OpeningEpoch && len(request.Acknowledgements) > 0:
		return errcode.InvalidRequest, "the request that opens a share session cannot acknowledge records"
	}
	return errcode.None, ""
}

func shareFetchWait(req *kmsg.ShareFetchRequest) time.Duration {
	return min(time.Duration(max(req.MaxWaitMillis, 0))*time.Millisecond, logreader.MaxWait)
}

// shareFetchLimits returns nil if the request asks for no records.
func (h *Handlers) shareFetchLimits(c *server.Call, req *kmsg.ShareFetchRequest) *share.FetchLimits {
	if req.MaxRecords <= 0 {
		return nil
	}
	maxBytes := min(int(max(req.MaxBytes, 0)), h.Config.FetchMaxBytes)
	return &share.FetchLimits{
		Arrived:           c.Arrived,
		MaxWait:           shareFetchWait(req),
		MinBytes:          min(int(req.MinBytes), maxBytes),
		MaxBytes:          maxBytes,
		MaxRecords:        req.MaxRecords,
		Mode:              coreshare.Mode(req.ShareAcquireMode),
		AsksBrokersInTurn: asksBrokersInTurn(c.Peer, req),
	}
}

// asksBrokersInTurn reports whether a client fetches from one broker at a time. librdkafka and its
// bindings always do, and other clients do in order to keep a strict limit of records.
func asksBrokersInTurn(client *server.Peer, req *kmsg.ShareFetchRequest) bool {
	isLibrdkafka := strings.Contains(client.Software, "rdkafka")
	isBinding := strings.HasPrefix(client.Software, "confluent-kafka")
	return isLibrdkafka || isBinding || coreshare.Mode(req.ShareAcquireMode) == coreshare.RecordLimit
}

// idleTimeoutOf returns a little less than the time after which a client closes an unused connection
// by default, or 0 if it is not known to.
func idleTimeoutOf(client *server.Peer) time.Duration {
	switch client.Software {
	case "kgo": // franz-go's ConnIdleTimeout is 30 seconds
		return 25 * time.Second
	case "apache-kafka-java": // connections.max.idle.ms is 9 minutes
		return 8 * time.Minute
	}
	return 0
}

// applyQuota limits the response to one window of the consumer's quota. If the consumer is over its
// quota, applyQuota clears request.Fetch, so that the request only acknowledges, and returns the
// throttle time.
func (f *shareFetchOp) applyQuota(c *server.Call, request *share.Request) time.Duration {
	quotas := f.handlers.Quotas
	client, ok := f.handlers.quotaClient(c)
	if !ok || request.Fetch == nil {
		return 0
	}
	perWindow, limited := quotas.PerWindow(quota.Fetch, client)
	if !limited {
		return 0
	}
	if throttle := quotas.Charge(quota.Fetch, client, 0 /* bytes */); throttle > 0 {
		request.Fetch = nil
		return min(throttle, shareThrottleMax)
	}
	f.payer = &client
	// perWindow is in bytes. A tiny quota must not be rounded down to a limit of 0. MinBytes may
	// now be higher, but a read that MaxBytes cuts short ends the wait too.
	request.Fetch.MaxBytes = int(min(float64(request.Fetch.MaxBytes), max(perWindow, 1)))
	return 0
}

func shareFetchError(code errcode.Code, message string) func(*server.Reply) {
	return func(r *server.Reply) {
		resp := wire.ShareFetchResponse{ThrottleMs: r.ThrottleMillis(), Code: code, Message: message}
		r.CountErrorCode(code)
		r.Buf, _ = resp.AppendTo(r.Buf)
	}
}

// write encodes the response.
func (f *shareFetchOp) write(r *server.Reply) {
	defer f.operation.Finish()
	results := f.operation.Results()
	resp := wire.ShareFetchResponse{
		ThrottleMs:    r.ThrottleMillis(),
		LockTimeoutMs: int32(f.operation.LockDuration().Milliseconds()),
		KeepsLocks:    f.operation.KeepsLocks(),
		JobTimeoutMs:  int32(f.operation.JobTimeout().Milliseconds()),
		Partitions:    make([]wire.ShareFetchResult, len(results)),
	}
	resp.TakesPostponements = f.knowsTags
	bytes := 0
	for i, result := range results {
		out := &resp.Partitions[i]
		*out = shareFetchResultOf(result)
		// If this broker is not the leader, the response names the current one.
		out.Leader, resp.Endpoints = f.handlers.shareLeaderHint(f.client, result, resp.Endpoints)
		r.CountErrorCode(out.Code)
		if out.AckCode != errcode.None {
			r.CountErrorCode(out.AckCode)
		}
		if out.RecordBytes > 0 {
			result.Replica.Stats().BytesOut.Add(int64(out.RecordBytes))
		}
		bytes += out.RecordBytes
	}
	if f.payer != nil {
		f.handlers.Quotas.Charge(quota.Fetch, *f.payer, float64(bytes)) // the next fetch is throttled for it
	}
	// The buffer omits the records. Each partition that has any gets one splice, the position at which
	// the server sends them. If that fails, they are given back without spending a delivery.
	var splices []wire.Splice
	r.Buf, splices = resp.AppendTo(r.Buf)
	for _, result := range results {
		if len(result.Records) == 0 {
			continue
		}
		for _, records := range result.Records {
			region := f.handlers.checkedRegionOf(records, result.Replica)
			r.SpliceAt(splices[0].At, refundOnFailure(region, f.operation))
		}
		splices = splices[1:]
	}
}

func shareFetchResultOf(r *share.Result) wire.ShareFetchResult {
	out := wire.ShareFetchResult{Topic: r.Topic, Index: r.Index, Code: r.Code, AckCode: r.AckCode}
	if r.Code == errcode.GroupIDNotFound { // the Java consumer does not expect this code here
		out.Code = errcode.UnknownServerError
		out.Message = "the share group has no state in this partition; a member must first subscribe to the topic"
	}
	for _, records := range r.Records {
		out.RecordBytes += records.Len()
	}
	for _, acquired := range r.Acquired {
		out.Acquired = append(out.Acquired, wire.AcquiredRecords(acquired))
	}
	return out
}
