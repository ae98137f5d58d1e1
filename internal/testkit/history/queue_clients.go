package history

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Produce sends unique records to a queue, about one per interval, until ctx ends. It then waits for
// their results. client must have a manual partitioner.
func (h *History) Produce(ctx context.Context, q Queue, client *kgo.Client, interval time.Duration) error {
	for n := int32(0); sleep(ctx, interval); n++ {
		sent := Event{Kind: Send, Client: q.Name + "-producer", From: Now(), Value: fmt.Sprintf("%s/%d", q.Name, n)}
		record := &kgo.Record{Topic: q.Name, Partition: n % q.Partitions, Value: []byte(sent.Value)}
		client.Produce(client.Context(), record, func(r *kgo.Record, err error) {
			sent.Location = locationOf(r)
			if err == nil {
				sent.Result = OK
			}
			h.Record(sent)
		})
	}
	return client.Flush(client.Context())
}

func locationOf(r *kgo.Record) Location { return Location{r.Topic, r.Partition, r.Offset} }

// sleep reports whether d has passed before ctx ended.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

// Work consumes a queue with one unreliable member after the other, until ctx ends. A member
// accepts most records, and releases or rejects others. At times it outlasts its locks, crashes, or
// closes while it holds records. opts must connect to the cluster.
func (h *History) Work(ctx context.Context, q Queue, name string, random *rand.Rand, opts ...kgo.Opt) error {
	for n := 1; ctx.Err() == nil; n++ {
		m := &member{
			history:  h,
			group:    q.Name,
			name:     fmt.Sprintf("%s-%d", name, n),
			random:   random,
			sent:     map[int32]int64{},
			answered: map[int32]answeredFetch{},
		}
		if err := m.run(ctx, opts); err != nil {
			return err
		}
	}
	return nil
}

// member is one share consumer. It implements hooks of franz-go.
type member struct {
	history     *History
	group, name string
	random      *rand.Rand

	mu sync.Mutex
	// sent holds the time of the latest ShareFetch to each broker, and answered holds that request
	// once its response has been read.
	sent     map[int32]int64
	answered map[int32]answeredFetch
	// confirmed says for each partition whether all its acknowledgements since the last poll succeeded.
	confirmed map[int32]bool
}

type answeredFetch struct{ from, to int64 } // when the request was sent and its response was read

const (
	// stallTime exceeds the lock duration of QueueBrokerConfig.
	stallTime = 4 * time.Second
	// acknowledgeTimeout is how long a member waits for the results of acknowledgements.
	acknowledgeTimeout = 10 * time.Second
)

func (m *member) run(ctx context.Context, opts []kgo.Opt) error {
	// A client whose context has ended sends no more requests, so closing it is like a crash.
	process, crash := context.WithCancel(ctx)
	defer crash()
	opts = append(slices.Clone(opts), kgo.WithContext(process), kgo.ShareGroup(m.group), kgo.ConsumeTopics(m.group),
		kgo.ShareMaxRecords(1+m.random.Int32N(20)), kgo.FetchMaxWait(500*time.Millisecond),
		kgo.ShareAckCallback(m.onAcknowledged), kgo.WithHooks(m))
	if m.random.IntN(2) == 0 {
		opts = append(opts, kgo.ShareMaxRecordsStrict())
	}
	client, err := kgo.NewClient(opts...)
	if err != nil {
		return err
	}
	defer client.Close()
	for sleep(ctx, time.Duration(m.random.Int64N(int64(200*time.Millisecond)))) {
		records := client.PollFetches(ctx).Records()
		switch m.random.IntN(80) { // each fault follows one poll in 80
		case 0:
			crash()
			return nil
		case 1: // it closes while it holds records
			return nil
		case 2: // it outlasts its locks
			sleep(ctx, stallTime)
		}
		if !m.acknowledge(ctx, client, records) {
			crash() // later results could belong to these acknowledgements
			return nil
		}
	}
	return nil
}

// acknowledge settles each record, and reports whether all results have arrived.
func (m *member) acknowledge(ctx context.Context, client *kgo.Client, records []*kgo.Record) bool {
	m.mu.Lock()
	m.confirmed = map[int32]bool{}
	m.mu.Unlock()
	var events []Event
	for _, r := range records {
		kind, status := Accept, kgo.AckAccept
		switch choice := m.random.IntN(20); {
		case choice == 0:
			kind, status = Reject, kgo.AckReject
		case choice < 6:
			kind, status = Release, kgo.AckRelease
		}
		events = append(events, m.event(kind, r, Now()))
		r.Ack(status)
	}
	ctx, cancel := context.WithTimeout(ctx, acknowledgeTimeout)
	defer cancel()
	err := client.FlushAcks(ctx)
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, e := range events {
		if err == nil && m.confirmed[e.Partition] {
			e.Result = OK
		}
		m.history.Record(e)
	}
	return err == nil
}

func (m *member) event(kind Kind, r *kgo.Record, from int64) Event {
	return Event{
		Kind:     kind,
		Client:   m.name,
		From:     from,
		Group:    m.group,
		Location: locationOf(r),
		Value:    string(r.Value),
		Attempt:  r.DeliveryCount(),
	}
}

func (m *member) onAcknowledged(_ *kgo.Client, results kgo.ShareAckResults) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range results {
		// A failure stays recorded. The map is nil until the member has acknowledged anything.
		if ok, isKnown := m.confirmed[r.Partition]; m.confirmed != nil && (ok || !isKnown) {
			m.confirmed[r.Partition] = r.Err == nil
		}
	}
}

// OnBrokerWrite implements kgo.HookBrokerWrite.
func (m *member) OnBrokerWrite(broker kgo.BrokerMetadata, key int16, _ int, _, took time.Duration, _ error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if key == kmsg.ShareFetch.Int16() {
		m.sent[broker.NodeID] = Now() - int64(took)
		delete(m.answered, broker.NodeID)
	}
}

// OnBrokerRead implements kgo.HookBrokerRead.
func (m *member) OnBrokerRead(broker kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if key == kmsg.ShareFetch.Int16() && err == nil {
		m.answered[broker.NodeID] = answeredFetch{from: m.sent[broker.NodeID], to: Now()}
	}
}

// OnFetchRecordBuffered implements kgo.HookFetchRecordBuffered. The client does not say which fetch
// returned the record, so the event starts with the earliest of those that were just answered. This
// assumes that the client buffers the records of a response within decodingTimeMax, and before it
// fetches from that broker again. Otherwise From is too late, and a rule may report a false
// violation.
func (m *member) OnFetchRecordBuffered(r *kgo.Record) {
	const decodingTimeMax = 5 * time.Second
	m.mu.Lock()
	defer m.mu.Unlock()
	now := Now()
	from := now
	for _, fetch := range m.answered {
		if now-fetch.to < int64(decodingTimeMax) {
			from = min(from, fetch.from)
		}
	}
	m.history.Record(m.event(Deliver, r, from))
}
