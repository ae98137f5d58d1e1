package restproxy

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/proto/wire"
)

// The acknowledgement types of KIP-932 and KIP-1222.
const (
	ackAccept int8 = iota + 1
	ackRelease
	ackReject
	ackRenew
)

// receipt identifies one delivery of a record. It holds all that another node needs to acknowledge it.
type receipt struct {
	member    member
	topicID   [16]byte
	partition int32
	offset    int64
	topic     string
}

func (r receipt) String() string {
	b := slices.Concat(r.member[:], r.topicID[:])
	b = binary.BigEndian.AppendUint32(b, uint32(r.partition))
	b = binary.BigEndian.AppendUint64(b, uint64(r.offset))
	return base64.RawURLEncoding.EncodeToString(append(b, r.topic...))
}

func parseReceipt(text string) (r receipt, ok bool) {
	const topicAt = 16 + 16 + 4 + 8
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(b) <= topicAt {
		return receipt{}, false
	}
	r = receipt{
		member:    member(b[:16]),
		topicID:   [16]byte(b[16:32]),
		partition: int32(binary.BigEndian.Uint32(b[32:])),
		offset:    int64(binary.BigEndian.Uint64(b[36:])),
		topic:     string(b[topicAt:]),
	}
	return r, r.offset >= 0
}

// acknowledgement is one element of a request, and its outcome.
type acknowledgement struct {
	Receipt string `json:"receipt"`
	Action  string `json:"action"`

	receipt receipt
	kind    int8
	failure *apiError
}

type acknowledgementResult struct {
	Receipt string    `json:"receipt"`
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
	actions := []string{"accept", "release", "reject", "renew"}
	i := slices.Index(actions, a.Action)
	if i < 0 {
		return badRequest("the action must be accept, release, reject or renew")
	}
	a.kind = ackAccept + int8(i)
	return nil
}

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
	if err := rq.borrowClient(unmetered); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(rq.ctx, operationTimeout)
	defer cancel()
	for _, group := range groups {
		rq.settle(ctx, queue, group)
	}
	var resp acknowledgeResponse
	var failures []*apiError
	for _, a := range body.Acknowledgements {
		resp.Results = append(resp.Results, acknowledgementResult{a.Receipt, a.failure})
		failures = append(failures, a.failure)
	}
	resp.Failure = summarize(failures, "acknowledgements")
	rq.respondToFailure(resp.Failure, resp)
	return nil
}

// groupAcknowledgements returns those that fit in one request, each group in the order of its offsets.
func groupAcknowledgements(all []acknowledgement) (groups [][]*acknowledgement, err error) {
	if len(all) == 0 || len(all) > receiveRecordsMax {
		return nil, badRequest("the body must have a list of 1 to %d acknowledgements", receiveRecordsMax)
	}
	indexes := map[receipt]int{}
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
		key := a.receipt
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

// settle sends acknowledgements of one member in one partition, and notes their failures. A leader applies
// all or none, so a lock that has ended makes it necessary to send them one by one.
func (rq *request) settle(ctx context.Context, queue string, group []*acknowledgement) {
	err := rq.sendAcknowledgements(ctx, queue, group)
	if err == nil {
		return
	}
	failure := toAPIError(err)
	for i, a := range group {
		if failure.Code == codeLockEnded && len(group) > 1 {
			rq.settle(ctx, queue, group[i:i+1])
		} else {
			a.failure = failure
		}
	}
}

func (rq *request) sendAcknowledgements(ctx context.Context, queue string, group []*acknowledgement) error {
	first := group[0].receipt
	if err := rq.authorize(access.Read, access.Topic, first.topic); err != nil {
		return err
	}
	t, err := rq.client.findTopic(ctx, first.topic, false /* mayCreate */)
	if err != nil {
		return err
	}
	if t.id != first.topicID || t.checkPartition(first.partition) != nil {
		return errorf(codeUnknownTopic, "the receipt belongs to an earlier topic with the name %s", t.name)
	}
	leader := t.leaders[first.partition]
	if leader < 0 {
		return errorf(codeUnavailable, "%v has no leader", source{&t, first.partition})
	}
	answer, err := rq.client.ask(ctx, leader, newAcknowledgeRequest(queue, group))
	if err != nil {
		return within("the acknowledgement may not have taken effect", err)
	}
	resp := answer.(*kmsg.ShareAcknowledgeResponse)
	if err := shareFailure(queue, leader, resp.ErrorCode); err != nil {
		return err
	}
	code := resp.Topics[0].Partitions[0].ErrorCode
	if code == kerr.InvalidRecordState.Code || code == kerr.InvalidRequest.Code {
		return errorf(codeLockEnded, "the lock has ended: it expired, the record was acknowledged before, "+
			"or its partition has a new leader; or the queue allows no renewal")
	}
	return source{&t, first.partition}.failure(code)
}

func newAcknowledgeRequest(queue string, group []*acknowledgement) *kmsg.ShareAcknowledgeRequest {
	first := group[0].receipt
	req := kmsg.NewPtrShareAcknowledgeRequest()
	req.GroupID = &queue
	req.MemberID = first.member.id()
	req.ShareSessionEpoch = wire.NoShareSession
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
