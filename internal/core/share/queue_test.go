package share

import (
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// testQueue is a partition of a queue, in which no time passes.
type testQueue struct {
	*Partition
	t      *testing.T
	at     time.Time
	log    testLog
	store  testStore
	worker fetcher
}

func newTestQueue(t *testing.T, configure func(*config.ShareDelivery)) *testQueue {
	t.Parallel()
	if testing.Short() {
		t.Skip("fills the window of a queue")
	}
	c := defaultConfig()
	c.IsQueue = true
	configure(&c)
	q := &testQueue{t: t, at: time.Unix(1_000_000_000, 0)}
	q.worker = fetcher{mode: RecordLimit, maxRecords: 10, batchesMax: 100}
	q.Partition = Load(q.at, c, staterecord.NewShareState(0), q.log.lead(1))
	return q
}

// produce appends a multiple of 100 records, which take turns at the keys.
func (q *testQueue) produce(records int, keys ...string) {
	batch := make([][]byte, 100)
	for i := range batch {
		batch[i] = []byte(keys[i%len(keys)])
	}
	for range records / len(batch) {
		q.log.appendPlain(moldau.Timestamp(q.at.UnixMilli()), batch)
	}
}

// work acknowledges records until none is ready, and returns their number.
func (q *testQueue) work(typeOf func(moldau.Offset) int8) (delivered int) {
	for {
		a := q.worker.fetch(q.t, q.at, q.Partition, &q.log)
		if a.Records == 0 {
			return delivered
		}
		delivered += int(a.Records)
		acks := Acknowledgements{MayRenew: true}
		for _, r := range a.Ranges {
			batch := Acknowledgement{First: r.First, Last: r.Last}
			for offset := r.First; offset <= r.Last; offset++ {
				batch.Types = append(batch.Types, typeOf(offset))
			}
			acks.Batches = append(acks.Batches, batch)
		}
		if _, code := q.Acknowledge(q.at, q.worker.member, acks); code != errcode.None {
			q.t.Fatal(code)
		}
		w, _ := q.NextWrite(q.at)
		q.store.write(w)
		q.Written(q.at, w.Version)
	}
}

func keepLock(moldau.Offset) int8 { return Renew }

func (q *testQueue) expectBlockage(want string) {
	q.t.Helper()
	if got, _, _ := strings.Cut(q.Blockage().String(), ";"); got != want {
		q.t.Errorf("the blockage is %q, want %q", got, want)
	}
}

func TestQueueLooksPastFailingRecords(t *testing.T) {
	q := newTestQueue(t, func(c *config.ShareDelivery) { c.Backoff = time.Minute })
	q.produce(lookAhead+500, "key")
	delivered := q.work(func(offset moldau.Offset) int8 { return Release - int8(offset%2) })
	if bytesEach := q.store.bytes / delivered; delivered != lookAhead || bytesEach > 120 {
		t.Errorf("%d records were delivered, and %d bytes were written for each", delivered, bytesEach)
	}
	q.Partition = Load(q.at, q.config, q.store.read(), q.log.lead(2))
	q.expectBlockage("500 records are blocked, because 60000 records from offset 0 on wait for their next attempt")
	if c := q.Counts(q.at, q.log.end, q.log.end); c.Ready != 0 || c.Delayed != 60_500 {
		t.Errorf("the next leader counts %+v", c)
	}
}

func TestQueueLooksPastBusyKeys(t *testing.T) {
	q := newTestQueue(t, func(c *config.ShareDelivery) { c.KeyOrder = true })
	q.produce(100_000, "a", "b")
	q.produce(10_000, "c", "d")
	delivered := q.work(func(offset moldau.Offset) int8 {
		if offset < 100_000 {
			return Renew
		}
		return Accept
	})
	if delivered != 10_002 {
		t.Errorf("%d records were delivered", delivered)
	}
	q.expectBlockage("")
	q.produce(30_000, "a")
	q.work(keepLock)
	q.expectBlockage("10000 records are blocked, because 119998 records from offset 2 on wait for " +
		"an earlier record of their key")
}

func TestDelayIsNoBlockage(t *testing.T) {
	q := newTestQueue(t, func(c *config.ShareDelivery) { c.Delay = time.Hour })
	q.produce(lookAhead+500, "key")
	q.work(keepLock)
	q.expectBlockage("")
}

func TestDelayHeadersCanBlockAQueue(t *testing.T) {
	q := newTestQueue(t, func(*config.ShareDelivery) {})
	q.produce(lookAhead+500, "+60000")
	q.work(keepLock)
	q.expectBlockage("500 records are blocked, because 120000 records from offset 0 on wait for the delay in their header")
}

func TestQueueKeepsTheLockLimit(t *testing.T) {
	q := newTestQueue(t, func(c *config.ShareDelivery) { c.LocksMax = 105 })
	q.produce(200, "key")
	if locked := q.work(keepLock); locked != 105 {
		t.Errorf("%d records are locked", locked)
	}
}

func TestHighMemberLimitKeepsFetchesLarge(t *testing.T) {
	supply := Supply{Held: 1, Ready: 60}
	for limit, want := range map[int32]int32{10: 3, 2000: 200} {
		c := &config.ShareDelivery{MemberRecordsMax: limit}
		got := supply.Allowance(c, 1 /* paced */, 20 /* members */)
		isBusy := supply.IsBusy(c)
		if got != want || isBusy != (limit == 10) {
			t.Errorf("with a limit of %d, the allowance is %d and IsBusy is %v", limit, got, isBusy)
		}
	}
}

func TestStuckRecordsDoNotStopAPlainGroup(t *testing.T) {
	q := newTestQueue(t, func(c *config.ShareDelivery) {
		c.IsQueue = false
		c.HasDeadLetterTopic = false
		c.LocksMax = 100
	})
	q.produce(500, "key")
	q.work(func(moldau.Offset) int8 { return Release })
	if count, first := q.Stuck(); count != 500 || first != 0 || q.Stats().Discarded != 0 {
		t.Errorf("%d records from offset %d on are stuck: %+v", count, first, q.Stats())
	}
}
