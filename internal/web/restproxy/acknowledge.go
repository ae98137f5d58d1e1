package restproxy

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/wire"
)

// The acknowledgement types of KIP-932 and KIP-1222.
const (
	ackAccept int8 = iota + 1
	ackRelease
	ackReject
	ackRenew
)

// receipt identifies one delivery of a queue's record, by the member ID under which it is locked.
// It holds all that another node needs to acknowledge it.
type receipt struct {
	member     member
	topicID    [16]byte
	partition  int32
	offset     int64
	lockMillis int32 // the default of a renewal
	topic      string
}

func (r receipt) String() string {
	b := slices.Concat(r.member[:], r.topicID[:])
	b = binary.BigEndian.AppendUint32(b, uint32(r.partition))
	b = binary.BigEndian.AppendUint64(b, uint64(r.offset))
	b = binary.BigEndian.AppendUint32(b, uint32(r.lockMillis))
	return base64.RawURLEncoding.EncodeToString(append(b, r.topic...))
}

func parseReceipt(text string) (r receipt, ok bool) {
	const (
		topicIDAt   = 16 // after the member ID
		partitionAt = topicIDAt + 16
		offsetAt    = partitionAt + 4
		lockAt      = offsetAt + 8
		topicAt     = lockAt + 4
	)
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(b) <= topicAt {
		return receipt{}, false
	}
	r = receipt{
		member:     member(b[:topicIDAt]),
		topicID:    [16]byte(b[topicIDAt:partitionAt]),
		partition:  int32(binary.BigEndian.Uint32(b[partitionAt:])),
		offset:     int64(binary.BigEndian.Uint64(b[offsetAt:])),
		lockMillis: int32(binary.BigEndian.Uint32(b[lockAt:])),
		topic:      string(b[topicAt:]),
	}
	return r, r.offset >= 0
}

// acknowledgement is one element of a request, and its outcome.
type acknowledgement struct {
	Receipt string     `json:"receipt"`
	Action  string     `json:"action"`
	LockMs  *jsonInt32 `json:"lock_ms"`
	DelayMs *jsonInt32 `json:"delay_ms"`

	receipt   receipt
	kind      int8
	grantedMs int32 // by a renewal
	failure   *apiError
}

type acknowledgementResult struct {
	Receipt string    `json:"receipt"`
	LockMs  int32     `json:"lock_ms,omitzero"`
	Failure *apiError `json:",embed"`
}

type acknowledgeResponse struct {
	Results []acknowledgementResult `json:"results"`
	Failure *apiError               `json:",embed"`
}

func (a *acknowledgement) parse() error {
	var ok bool
	a.receipt, ok = parseReceipt(a.Receipt)
	if !ok {
		return unprocessable("the receipt is not one that a queue has returned")
	}
	actions := []string{"accept", "release", "reject", "renew"} // in the order of their types
	i := slices.Index(actions, a.Action)
	if i < 0 {
		return badRequest("the action must be accept, release, reject or renew")
	}
	a.kind = ackAccept + int8(i)
	if a.LockMs != nil && (a.kind != ackRenew || *a.LockMs < lockMillisMin) {
		return unprocessable("lock_ms is for the action renew, and must be at least %d", lockMillisMin)
	}
	if a.DelayMs != nil && (a.kind != ackRelease || *a.DelayMs < 0) {
		return unprocessable("delay_ms is for the action release, and must not be negative")
	}
	return nil
}

func (a *acknowledgement) lockMillis() int32 {
	return *cmp.Or((*int32)(a.LockMs), &a.receipt.lockMillis)
}

// acknowledge accepts, releases, rejects or renews the deliveries whose receipts are in the body.
func (rq *request) acknowledge() error {
	queue := rq.r.PathValue("queue")
	if err := cmp.Or(rq.authorize(access.Read, access.Group, queue), rq.requireJSON()); err != nil {
		return err
	}
	var body struct {
		Acknowledgements list[acknowledgement] `json:"acknowledgements"`
	}
	if err := rq.decodeBody(&body); err != nil {
		return err
	}
	groups, err := groupAcknowledgements(body.Acknowledgements)
	if err != nil {
		return err
	}
	// This sets rq.client, a Kafka client with the login of the user. No quota applies.
	if err := rq.borrowClient(unmetered); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(rq.ctx, operationTimeout)
	defer cancel()
	rq.settleWithRetries(ctx, queue, groups)
	var resp acknowledgeResponse
	var failures []*apiError
	for _, a := range body.Acknowledgements {
		resp.Results = append(resp.Results, acknowledgementResult{a.Receipt, a.grantedMs, a.failure})
		if a.failure != nil {
			failures = append(failures, a.failure)
		}
	}
	// Any failure decides the status, so that a partial one is not taken for a success.
	resp.Failure = summarize(failures, len(resp.Results), "acknowledgements")
	rq.respondToFailure(resp.Failure, resp)
	return nil
}

// groupAcknowledgements parses the acknowledgements, and groups them by member, partition and terms. Each
// group is in the order of its offsets, and becomes one ShareAcknowledge request.
func groupAcknowledgements(all []acknowledgement) (groups [][]*acknowledgement, err error) {
	if len(all) == 0 || len(all) > receiveRecordsMax {
		return nil, badRequest("the body must have a list of 1 to %d acknowledgements", receiveRecordsMax)
	}
	type groupKey struct {
		receipt               // without its offset
		delayMillis jsonInt32 // or -1
	}
	indexes := map[groupKey]int{} // in groups
	seen := map[receipt]bool{}
	for i := range all {
		a := &all[i]
		if err := a.parse(); err != nil {
			return nil, within(fmt.Sprintf("acknowledgements[%d]", i), err)
		}
		if seen[a.receipt] {
			return nil, unprocessable("acknowledgements[%d] repeats a receipt", i)
		}
		seen[a.receipt] = true
		key := groupKey{receipt: a.receipt, delayMillis: *cmp.Or(a.DelayMs, new(jsonInt32(-1)))}
		key.lockMillis = a.lockMillis()
		key.offset = 0
		if _, ok := indexes[key]; !ok {
			indexes[key] = len(groups)
			groups = append(groups, nil)
		}
		groups[indexes[key]] = append(groups[indexes[key]], a)
	}
	for _, group := range groups {
		slices.SortFunc(group, func(a, b *acknowledgement) int {
			return cmp.Compare(a.receipt.offset, b.receipt.offset)
		})
	}
	return groups, nil
}

// settleWithRetries outlasts the move of a partition, whose new leader must first load the locks.
func (rq *request) settleWithRetries(ctx context.Context, queue string, groups [][]*acknowledgement) {
	const retryTimeMax = 3 * time.Second
	isSettled := func(a *acknowledgement) bool { return a.failure == nil || a.failure.Code != codeUnavailable }
	for start := time.Now(); ; {
		rq.settleAll(ctx, queue, groups)
		for i := range groups {
			groups[i] = slices.DeleteFunc(groups[i], isSettled)
		}
		groups = slices.DeleteFunc(groups, func(group []*acknowledgement) bool { return len(group) == 0 })
		if len(groups) == 0 || time.Since(start) >= retryTimeMax ||
			env.Sleep(ctx, env.RealClock{}, retryBackoff) != nil {
			return
		}
	}
}

// settleAll asks the leaders in parallel, so that one which hangs lets no lock at another one expire.
func (rq *request) settleAll(ctx context.Context, queue string, groups [][]*acknowledgement) {
	type routedGroup struct {
		topicPartition topicPartition
		group          []*acknowledgement
	}
	byLeader := map[int32][]routedGroup{}
	for _, group := range groups {
		s, err := rq.findPartition(ctx, group[0].receipt)
		if err != nil {
			failAll(group, err)
			continue
		}
		byLeader[s.leader()] = append(byLeader[s.leader()], routedGroup{s, group})
	}
	var settling sync.WaitGroup
	for _, led := range byLeader {
		settling.Go(func() {
			var unavailable error // each further request would wait for the leader again
			for _, r := range led {
				if unavailable == nil {
					unavailable = rq.settle(ctx, queue, r.topicPartition, r.group)
				} else {
					failAll(r.group, unavailable)
				}
			}
		})
	}
	settling.Wait()
}

func failAll(group []*acknowledgement, err error) {
	for _, a := range group {
		a.failure = toAPIError(err)
	}
}

// findPartition returns the partition of a receipt, if it has a leader and the user may read it.
func (rq *request) findPartition(ctx context.Context, r receipt) (topicPartition, error) {
	if err := rq.authorize(access.Read, access.Topic, r.topic); err != nil {
		return topicPartition{}, err
	}
	t, err := rq.client.findTopic(ctx, r.topic, false /* mayCreate */)
	if err != nil {
		return topicPartition{}, err
	}
	if t.id != r.topicID || t.checkPartition(r.partition) != nil {
		return topicPartition{}, errorf(codeUnknownTopic,
			"the receipt belongs to an earlier topic with the name %s", t.name)
	}
	s := topicPartition{&t, r.partition}
	if s.leader() < 0 {
		return topicPartition{}, errorf(codeUnavailable, "%v has no leader", s)
	}
	return s, nil
}

// settle sends acknowledgements of one member in one partition, and notes their failures. A leader applies
// all or none, so a lock that has ended makes it necessary to send them one by one. It returns an error
// only if the leader has not responded.
func (rq *request) settle(ctx context.Context, queue string, s topicPartition, group []*acknowledgement) error {
	answer, err := rq.client.askLeader(ctx, []topicPartition{s}, rq.newAcknowledgeRequest(queue, group))
	if err != nil {
		failAll(group, within("the acknowledgement may not have taken effect", err))
		return err
	}
	resp := answer.(*kmsg.ShareAcknowledgeResponse)
	failure := acknowledgementFailure(queue, s, resp)
	if failure == nil {
		for _, a := range group {
			a.failure = nil // of an earlier attempt
			if a.kind == ackRenew {
				a.grantedMs = resp.AcquisitionLockTimeoutMillis
			}
		}
		return nil
	}
	if len(group) == 1 || toAPIError(failure).Code != codeLockEnded {
		failAll(group, failure)
		return nil
	}
	for i := range group {
		if err := rq.settle(ctx, queue, s, group[i:i+1]); err != nil {
			failAll(group[i+1:], err)
			return err
		}
	}
	return nil
}

func acknowledgementFailure(queue string, s topicPartition, resp *kmsg.ShareAcknowledgeResponse) error {
	if err := shareFailure(queue, s.leader(), resp.ErrorCode); err != nil {
		return err
	}
	if len(resp.Topics) == 0 || len(resp.Topics[0].Partitions) == 0 {
		return errorf(codeUnavailable, "the response of the leader omits %v", s)
	}
	code := resp.Topics[0].Partitions[0].ErrorCode
	if code == kerr.InvalidRecordState.Code || code == kerr.InvalidRequest.Code {
		return errorf(codeLockEnded, "the lock has ended: it expired, the record was acknowledged before, "+
			"or it was not renewed at a new leader; or the queue allows no renewal")
	}
	return s.failure(code)
}

func (rq *request) newAcknowledgeRequest(queue string, group []*acknowledgement) *kmsg.ShareAcknowledgeRequest {
	first := group[0].receipt
	req := kmsg.NewPtrShareAcknowledgeRequest()
	req.GroupID = &queue
	req.MemberID = first.member.id()
	req.ShareSessionEpoch = wire.NoShareSession // a Moldau extension: the locks belong to the member ID
	terms := wire.LockTerms{LockMs: group[0].lockMillis(), DelayMs: (*int32)(group[0].DelayMs), Client: rq.host}
	req.UnknownTags.Set(wire.LockTermsTag, appendJSON(nil, terms))
	p := kmsg.ShareAcknowledgeRequestTopicPartition{Partition: first.partition}
	for _, a := range group {
		req.IsRenewAck = req.IsRenewAck || a.kind == ackRenew
		batch := kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{
			FirstOffset:      a.receipt.offset,
			LastOffset:       a.receipt.offset,
			AcknowledgeTypes: []int8{a.kind},
		}
		p.AcknowledgementBatches = append(p.AcknowledgementBatches, batch)
	}
	req.Topics = []kmsg.ShareAcknowledgeRequestTopic{
		{TopicID: first.topicID, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{p}},
	}
	return req
}
