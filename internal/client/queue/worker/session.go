package worker

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/proto/wire"
)

// A queue is a share group. A worker has several runners. Each locks one record at a time, runs the
// user's command for it, and acknowledges it according to the exit status.

const (
	// fetchTimeout is how long a broker that hangs can hold up a runner. It grows up to fetchTimeoutMax
	// while fetches are slow, because a record whose download is cut short spends a delivery.
	fetchTimeout    = 5 * time.Second
	fetchTimeoutMax = 30 * time.Second
	// fetchBytesMax does not apply to the first batch, which is the only one that a runner needs.
	fetchBytesMax   = 1 << 20
	recordLimitMode = 1  // the acquire mode in which MaxRecords is a strict limit (KIP-1206)
	finalEpoch      = -1 // closes a session
)

// The acknowledgement type for an offset without a record, which kgo does not export.
const ackGap kgo.AckStatus = 0

// partition is a partition of one of the worker's topics.
type partition struct {
	topic   string
	topicID [16]byte
	index   int32
}

// delivery is a record that a session has locked.
type delivery struct {
	*kgo.Record
	attempt        int16 // the delivery count, including this delivery
	topicPartition partition
	session        *session
	lockExpiry     time.Time     // unless the session or the leadership ends first
	keepsLock      bool          // the next leader keeps the lock
	jobTimeout     time.Duration // the lock duration of a queue, or 0
	canPostpone    bool          // the broker would not count a postponement as an attempt
	isDecoded      bool

	failure      string // the command's exit status or timeout, or the outcome of the request
	attemptLimit int64  // the queue's delivery count limit; 0 if unknown
	// postponement is set if the record is released without being at fault, and says for how long.
	postponement *time.Duration
}

func (d *delivery) id() recordID { return recordID{d.topicPartition, d.Offset} }

// postpone returns the acknowledgement that returns the record without spending an attempt.
func (d *delivery) postpone(wait time.Duration) kgo.AckStatus {
	d.postponement = &wait
	return kgo.AckRelease
}

// acknowledge returns nil once the broker of the record's session has confirmed the acknowledgement.
func (d *delivery) acknowledge(status kgo.AckStatus, timeout time.Duration) error {
	return d.session.acknowledge(d.topicPartition, d.Offset, status, d.tagsFor(status), timeout)
}

func (d *delivery) tagsFor(status kgo.AckStatus) (tags kmsg.Tags) {
	switch {
	case status == kgo.AckRenew: // the record is still being worked on
	case d.postponement != nil:
		tags.Set(wire.PostponeTag, binary.BigEndian.AppendUint32(nil, uint32(d.postponement.Milliseconds())))
	case d.failure != "":
		tags.Set(wire.FailureTag, []byte(d.failure))
	}
	return tags
}

// session is a share session with one broker (KIP-932). It is not safe for concurrent use.
//
// No request is cancelled before its timeout. That would close the connection, and the broker would count
// a record that it had just locked as a failed delivery.
type session struct {
	client     *kgo.Client
	broker     int32
	queue      string
	member     string
	epoch      int32         // of the next request; 0 opens the session
	partitions []partition   // that the broker leads
	retryAt    time.Time     // after a failure
	timeout    time.Duration // of the next fetch, in addition to its wait

	lockDuration time.Duration // of the last response; the group's config can change at any time
	keepsLocks   bool          // likewise
}

func newSession(client *kgo.Client, broker int32, queue, member string) *session {
	return &session{client: client, broker: broker, queue: queue, member: member, timeout: fetchTimeout}
}

func (s *session) isOpen() bool { return s.epoch != 0 }

// open opens the session without fetching, unless it is open.
func (s *session) open() error {
	if s.isOpen() {
		return nil
	}
	req := kmsg.NewPtrShareFetchRequest()
	req.MaxBytes = 0
	for _, p := range s.partitions {
		addPartition(req, p)
	}
	_, err := s.send(req, fetchTimeout)
	if err != nil {
		s.epoch = 0
	}
	return err
}

// fetch locks one record. It returns nil if there is none within wait. With a delivery, the error is
// that of another partition.
func (s *session) fetch(wait time.Duration) (*delivery, error) {
	req := kmsg.NewPtrShareFetchRequest()
	req.MaxWaitMillis = int32(wait.Milliseconds())
	req.MinBytes = 1
	req.MaxBytes = fetchBytesMax
	req.MaxRecords = 1
	req.BatchSize = 1
	req.ShareAcquireMode = recordLimitMode
	if !s.isOpen() { // the broker remembers the partitions of an open session
		for _, p := range s.partitions {
			addPartition(req, p)
		}
	}
	sent := time.Now()
	resp, err := s.send(req, wait+s.timeout)
	nextTimeout := min(max(2*time.Since(sent), fetchTimeout), fetchTimeoutMax)
	s.timeout = max(s.timeout, nextTimeout) // a slow fetch raises it
	if err != nil {
		// The broker may or may not have advanced the epoch, so the next fetch opens a new session.
		s.epoch = 0
		return nil, err
	}
	var locked *delivery
	for _, p := range s.partitions {
		result := resultOf(resp, p)
		if result == nil {
			continue
		}
		err = cmp.Or(err, partitionError(p, result.ErrorCode))
		if len(result.AcquiredRecords) == 0 {
			continue
		}
		d, decodeErr := s.decode(p, result)
		err = cmp.Or(err, decodeErr)
		locked = cmp.Or(locked, d)
	}
	if locked != nil {
		s.timeout = nextTimeout // only a download shows that a shorter one is enough
		locked.lockExpiry = sent.Add(s.lockDuration)
		locked.keepsLock = s.keepsLocks
		locked.canPostpone = hasTag(&resp.UnknownTags, wire.PostponeTag)
		if ms := wire.TaggedField(&resp.UnknownTags, wire.JobTimeoutTag); len(ms) == 4 {
			locked.jobTimeout = time.Duration(binary.BigEndian.Uint32(ms)) * time.Millisecond
		}
	}
	return locked, err
}

func partitionError(p partition, code int16) error {
	// A broker sends this code until the coordinator has initialized the state. It has no code of
	// its own, so the rare internal error, which the broker logs, gets the same wording.
	if code == kerr.UnknownServerError.Code {
		return fmt.Errorf("the group has no state for partition %d of %s yet", p.index, p.topic)
	}
	return admin.TranslateFor(kerr.ErrorForCode(code), p.topic)
}

// decode returns the acquired record of a partition. If there is none, it gives the offset back.
func (s *session) decode(p partition, result *kmsg.ShareFetchResponseTopicPartition) (*delivery, error) {
	acquired := result.AcquiredRecords[0]
	fetched, _ := kgo.ProcessFetchPartition(
		kgo.ProcessFetchPartitionOpts{Offset: acquired.FirstOffset, Topic: p.topic, Partition: p.index},
		&kmsg.FetchResponseTopicPartition{Partition: p.index, RecordBatches: result.Records},
		s.client.OptValue(kgo.WithDecompressor).(kgo.Decompressor), nil /* hooks */)
	if len(fetched.Records) > 0 && fetched.Records[0].Offset == acquired.FirstOffset {
		return &delivery{
			Record:         fetched.Records[0],
			attempt:        acquired.DeliveryCount,
			topicPartition: p,
			session:        s,
		}, nil
	}
	// An offset without a record is a gap. A record that cannot be decoded is released for another
	// attempt.
	status := ackGap
	if fetched.Err != nil {
		status = kgo.AckRelease
	}
	err := s.acknowledge(p, acquired.FirstOffset, status, kmsg.Tags{}, ackTimeout)
	return nil, admin.TranslateFor(cmp.Or(fetched.Err, err), p.topic)
}

var errSessionLost = errors.New("the connection to the broker was lost")

// acknowledge returns nil once the broker has confirmed the acknowledgement.
func (s *session) acknowledge(
	p partition, offset int64, status kgo.AckStatus, tags kmsg.Tags, timeout time.Duration,
) error {
	if !s.isOpen() {
		return errSessionLost
	}
	req := kmsg.NewPtrShareFetchRequest()
	req.MaxBytes = 0 // fetches nothing
	req.UnknownTags = tags
	req.IsRenewAck = status == kgo.AckRenew
	addPartition(req, p).AcknowledgementBatches = []kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch{
		{FirstOffset: offset, LastOffset: offset, AcknowledgeTypes: []int8{int8(status)}},
	}
	resp, err := s.send(req, timeout)
	if err != nil {
		s.epoch = 0
		return err
	}
	result := resultOf(resp, p)
	if result == nil {
		return errors.New("the response lacks the partition")
	}
	return kerr.ErrorForCode(result.AcknowledgeErrorCode)
}

// close ends the session, which returns a locked record without making it a dead letter.
func (s *session) close() error {
	if !s.isOpen() {
		return nil
	}
	s.epoch = finalEpoch
	req := kmsg.NewPtrShareFetchRequest()
	req.MaxBytes = 0
	_, err := s.send(req, fetchTimeout)
	s.epoch = 0
	if isSessionLost(err) {
		return nil
	}
	return err
}

// isSessionLost reports whether the broker has dropped a session, as it does with an idle connection.
func isSessionLost(err error) bool {
	return errors.Is(err, kerr.ShareSessionNotFound) || errors.Is(err, kerr.InvalidShareSessionEpoch)
}

func (s *session) send(req *kmsg.ShareFetchRequest, timeout time.Duration) (*kmsg.ShareFetchResponse, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	req.GroupID = &s.queue
	req.MemberID = &s.member
	req.UnknownTags.Set(wire.KeepLocksTag, nil)
	req.ShareSessionEpoch = s.epoch
	s.epoch = s.epoch%math.MaxInt32 + 1 // wraps around to 1, because 0 would open a new session
	resp, err := req.RequestWith(ctx, s.client.Broker(int(s.broker)))
	if err != nil {
		return nil, err
	}
	if resp.AcquisitionLockTimeoutMillis > 0 {
		s.lockDuration = time.Duration(resp.AcquisitionLockTimeoutMillis) * time.Millisecond
		s.keepsLocks = hasTag(&resp.UnknownTags, wire.KeepLocksTag)
	}
	return resp, kerr.ErrorForCode(resp.ErrorCode)
}

func hasTag(tags *kmsg.Tags, wanted uint32) (isFound bool) {
	tags.Each(func(tag uint32, _ []byte) { isFound = isFound || tag == wanted })
	return isFound
}

// addPartition returns the new entry. The partitions of a topic must be added one after the other.
func addPartition(req *kmsg.ShareFetchRequest, p partition) *kmsg.ShareFetchRequestTopicPartition {
	if len(req.Topics) == 0 || req.Topics[len(req.Topics)-1].TopicID != p.topicID {
		req.Topics = append(req.Topics, kmsg.ShareFetchRequestTopic{TopicID: p.topicID})
	}
	topic := &req.Topics[len(req.Topics)-1]
	topic.Partitions = append(topic.Partitions, kmsg.ShareFetchRequestTopicPartition{Partition: p.index})
	return &topic.Partitions[len(topic.Partitions)-1]
}

// resultOf returns nil if the response does not have the partition.
func resultOf(resp *kmsg.ShareFetchResponse, p partition) *kmsg.ShareFetchResponseTopicPartition {
	for _, t := range resp.Topics {
		for i, result := range t.Partitions {
			if t.TopicID == p.topicID && result.Partition == p.index {
				return &t.Partitions[i]
			}
		}
	}
	return nil
}
