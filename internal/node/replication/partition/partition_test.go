package partition

import (
	"errors"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

func (h *harness) read(at moldau.Offset) ReadResult {
	res := h.Read(ReadRequest{
		Offset:           at,
		Epoch:            ident.NoEpoch,
		LastFetchedEpoch: ident.NoEpoch,
		MaxBytes:         1 << 20,
		MinOneBatch:      true,
	})
	res.Region.Release()
	return res
}

func TestAppendAndRead(t *testing.T) {
	h := newLeader(t, defaultSettings())
	first := h.append(h.batch(3, 10), true, nil, 0)
	second := h.append(h.batch(2, 10), false, nil, 0)
	if first.Base != 0 || first.Last != 2 || second.Base != 3 || second.Last != 4 || first.Pending {
		t.Errorf("appended at %+v and %+v", first, second)
	}
	if hw := h.HighWatermark(); hw != 5 {
		t.Errorf("high watermark %d, want 5", hw)
	}
	for _, c := range []struct {
		at   moldau.Offset
		code errcode.Code
		next moldau.Offset
	}{
		{0, errcode.None, 5}, {4, errcode.None, 5}, {5, errcode.None, 0},
		{6, errcode.OffsetOutOfRange, 0}, {-1, errcode.OffsetOutOfRange, 0},
	} {
		if res := h.read(c.at); res.Code != c.code || res.Region.Next != c.next {
			t.Errorf("read at %d: %v, next %d; want %v, %d", c.at, res.Code, res.Region.Next, c.code, c.next)
		}
	}
}

// Reads validate the client's leader epoch (W-46) and detect divergence (KIP-595).
func TestReadChecksEpochs(t *testing.T) {
	h := newLeader(t, defaultSettings())
	h.append(h.batch(3, 10), false, nil, 0)
	h.lead(4, 1)
	h.append(h.batch(3, 10), false, nil, 0)
	for _, c := range []struct {
		name            string
		epoch, lastRead ident.LeaderEpoch
		at              moldau.Offset
		code            errcode.Code
		diverges        moldau.Offset // -1 if the logs do not diverge
	}{
		{"current", 4, -1, 6, errcode.None, -1},
		{"older leader epoch", 1, -1, 6, errcode.FencedLeaderEpoch, -1},
		{"newer leader epoch", 5, -1, 6, errcode.UnknownLeaderEpoch, -1},
		{"the same history", 4, 1, 3, errcode.None, -1},
		{"a tail of epoch 1 that was lost", 4, 1, 5, errcode.None, 3},
		{"an epoch between", 4, 2, 5, errcode.None, 3},
		{"unknown last fetched epoch", 4, 9, 5, errcode.OffsetOutOfRange, -1},
	} {
		t.Run(c.name, func(t *testing.T) {
			res := h.Read(ReadRequest{
				Offset:           c.at,
				Epoch:            c.epoch,
				LastFetchedEpoch: c.lastRead,
				MaxBytes:         1 << 20,
				MinOneBatch:      true,
			})
			defer res.Region.Release()
			if res.Code != c.code || res.Diverging != (c.diverges >= 0) ||
				(res.Diverging && res.DivergeEnd != c.diverges) {
				t.Errorf("got %+v", res)
			}
		})
	}
}

// With flush.messages=1, unsynced records are neither acknowledged nor readable (see etcd issue
// 14370).
func TestDurableAcknowledgement(t *testing.T) {
	h := newLeader(t, syncedSettings())
	var w outcomes
	for i := range 3 {
		if at := h.append(h.batch(1, 10), i != 1, &w, i); !at.Pending { // one of them with acks=1
			t.Fatalf("append %d was acknowledged before its sync", i)
		}
	}
	if res := h.read(0); h.HighWatermark() != 0 || res.Region.Len != 0 {
		t.Fatalf("%d bytes readable below %d before the sync", res.Region.Len, h.HighWatermark())
	}
	w.expectNone(t, 0)
	if err := h.Flush(); err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		w.expect(t, i, errcode.None)
	}
	if hw := h.HighWatermark(); hw != 3 {
		t.Errorf("high watermark %d after the sync", hw)
	}
}

// After a restart, previously readable records may be above the high watermark until the first
// sync. Their offsets are not out of range, and the latest offset is unknown until then.
func TestRestartOfADurablePartition(t *testing.T) {
	h := newLeader(t, syncedSettings())
	for range 3 {
		h.append(h.batch(1, 10), false, nil, 0)
	}
	if err := h.MarkGone().Close(); err != nil {
		t.Fatal(err)
	}
	s := syncedSettings()
	h.Partition = New(pageviews, ident.TopicID{1}, NewDirectory("/data"), h.flusher, new(TopicStats), &s)
	h.lead(2, 1)
	h.open()
	if h.HighWatermark() != 0 || h.HighWatermarkCaughtUp() {
		t.Fatalf("high watermark %d, caught up %t; want 0 and false before the first sync",
			h.HighWatermark(), h.HighWatermarkCaughtUp())
	}
	for at := range moldau.Offset(4) {
		if res := h.read(at); res.Code != errcode.None || res.Region.Len != 0 {
			t.Errorf("read at %d: %v, %d bytes", at, res.Code, res.Region.Len)
		}
	}
	if res := h.read(4); res.Code != errcode.OffsetOutOfRange {
		t.Errorf("read above the end: %v", res.Code)
	}
	if err := h.Flush(); err != nil {
		t.Fatal(err)
	}
	if res := h.read(0); !h.HighWatermarkCaughtUp() || res.Code != errcode.None || res.Region.Len == 0 {
		t.Errorf("after the sync: caught up %t, %v, %d bytes", h.HighWatermarkCaughtUp(), res.Code, res.Region.Len)
	}
	h.append(h.batch(1, 10), false, nil, 0)
	if !h.HighWatermarkCaughtUp() {
		t.Error("HighWatermarkCaughtUp became false after an append")
	}
}

// Followers can delay the high watermark for ever, so the wait of consumers must end with the sync.
func TestRecoveryDoesNotAwaitFollowers(t *testing.T) {
	h := newLeader(t, syncedSettings())
	h.append(h.batch(1, 10), false, nil, 0)
	if err := h.MarkGone().Close(); err != nil {
		t.Fatal(err)
	}
	s := syncedSettings()
	h.Partition = New(pageviews, ident.TopicID{1}, NewDirectory("/data"), h.flusher, new(TopicStats), &s)
	h.becomeLeader(replicated(1, 2, 1, 2, 3))
	h.open()
	if !h.AwaitsRecoverySync() {
		t.Error("the recovered log awaits no sync")
	}
	if err := h.Flush(); err != nil {
		t.Fatal(err)
	}
	if h.AwaitsRecoverySync() || h.HighWatermarkCaughtUp() {
		t.Errorf("after the sync: awaits it %t, caught up %t", h.AwaitsRecoverySync(), h.HighWatermarkCaughtUp())
	}
}

// A running flusher completes every durable append.
func TestFlusher(t *testing.T) {
	h := newLeader(t, syncedSettings())
	stop, ended := make(chan struct{}), make(chan struct{})
	go func() { defer close(ended); h.flusher.Run(stop, func() {}) }()
	defer func() { close(stop); <-ended }()
	for i := range 50 {
		result := make(chanWaiter, 1)
		h.append(h.batch(1, 10), true, result, i)
		select {
		case code := <-result:
			if code != errcode.None {
				t.Fatal(code)
			}
		case <-time.After(time.Minute):
			t.Fatalf("append %d never completed", i)
		}
	}
}

type chanWaiter chan errcode.Code

func (w chanWaiter) Committed(_ int, code errcode.Code) { w <- code }

// An append with acks=all requires min.insync.replicas (L-12).
func TestTooFewInSync(t *testing.T) {
	s := defaultSettings()
	s.MinInSync = 2
	h := newHarness(t, s)
	lead := func(inSync ...ident.BrokerID) {
		err := h.BecomeLeader(Leadership{
			Self:     1,
			Epoch:    1,
			Replicas: []ident.BrokerID{1, 2},
			InSync:   inSync,
		}, h.Settings())
		if err != nil {
			t.Fatal(err)
		}
	}
	lead(1)
	h.open()
	if _, code, _ := h.Append(h.batch(1, 10), true, nil, 0); code != errcode.NotEnoughReplicas {
		t.Errorf("acks=all with one of two: %v", code)
	}
	h.append(h.batch(1, 10), false, nil, 0)
	lead(1, 2)
	var w outcomes
	if at := h.append(h.batch(1, 10), true, &w, 0); at.Base != 1 || !at.Pending {
		t.Errorf("append %+v", at)
	}
	w.expectNone(t, 0)
}

// A duplicate batch gets the original offsets, even while the original is unsynced (L-20).
func TestDuplicateReturnsOriginalOffsets(t *testing.T) {
	h := newLeader(t, syncedSettings())
	var w outcomes
	first := h.append(h.sequenced(7, 0, 0, 5), true, &w, 0)
	h.append(h.sequenced(7, 0, 5, 1), true, &w, 1)
	retry := h.append(h.sequenced(7, 0, 0, 5), true, &w, 2)
	if retry.Base != first.Base || retry.Last != first.Last || !retry.Pending {
		t.Errorf("retry at %+v, first at %+v", retry, first)
	}
	if err := h.Flush(); err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		w.expect(t, i, errcode.None)
	}
	if again := h.append(h.sequenced(7, 0, 0, 5), true, &w, 3); again.Pending || again.Base != first.Base {
		t.Errorf("retry of a committed batch: %+v", again)
	}
	if end := h.Log().End(); end != 6 {
		t.Errorf("the log ends at %d, want 6", end)
	}
	for _, c := range []struct {
		name  string
		batch record.Batch
		want  errcode.Code
	}{
		{"a gap", h.sequenced(7, 0, 9, 1), errcode.OutOfOrderSequenceNumber},
		{"stale epoch",
			func() record.Batch { h.append(h.sequenced(8, 3, 0, 1), false, nil, 0); return h.sequenced(8, 2, 0, 1) }(),
			errcode.InvalidProducerEpoch},
	} {
		if _, code, err := h.Append(c.batch, true, &w, 4); code != c.want || err == nil {
			t.Errorf("%s: %v, %v, want %v", c.name, code, err, c.want)
		}
	}
	if !h.Online() {
		t.Error("a rejected batch took the partition offline")
	}
}

func TestLogAppendTime(t *testing.T) {
	s := defaultSettings()
	s.LogAppendTime = true
	h := newLeader(t, s)
	before := moldau.Timestamp(time.Now().UnixMilli())
	at := h.append(h.sequenced(7, 0, 0, 1), true, nil, 0)
	if at.Timestamp < before {
		t.Errorf("timestamp %d, want the broker's", at.Timestamp)
	}
	if retry := h.append(h.sequenced(7, 0, 0, 1), true, nil, 0); retry.Timestamp != at.Timestamp {
		t.Errorf("retry got timestamp %d, original got %d", retry.Timestamp, at.Timestamp)
	}
}

// After a failed sync, no append is acknowledged and the sync is not retried (KAFKA-10778).
func TestFailedSyncAcknowledgesNothing(t *testing.T) {
	h := newLeader(t, syncedSettings())
	var w outcomes
	h.append(h.batch(1, 10), true, &w, 0)
	var ready ReadyList
	h.Watch(NewWatch(&ready, nil))
	h.failOn("sync")
	if err := h.Flush(); !errors.Is(err, errDisk) {
		t.Fatalf("flush: %v", err)
	}
	h.failOn("")
	w.expect(t, 0, errcode.KafkaStorageError)
	if !woken(&ready) {
		t.Error("the fetcher was not woken")
	}
	_, code, err := h.Append(h.batch(1, 10), true, &w, 1)
	if code != errcode.KafkaStorageError || !errors.Is(err, errDisk) {
		t.Errorf("append afterwards: %v, %v", code, err)
	}
	if err := h.Flush(); err != nil || h.HighWatermark() != 0 {
		t.Errorf("a sync after the failed one: %v, high watermark %d", err, h.HighWatermark())
	}
	if res := h.read(0); res.Code != errcode.KafkaStorageError {
		t.Errorf("read: %v", res.Code)
	}
	if err := h.Failure(); !errors.Is(err, errDisk) || h.Online() {
		t.Errorf("failure %v, online %v", err, h.Online())
	}
	w.expectNone(t, 1)
}

func TestFailedWriteFailsAllWaiters(t *testing.T) {
	h := newLeader(t, syncedSettings())
	var w outcomes
	h.append(h.batch(1, 10), true, &w, 0)
	h.append(h.batch(1, 10), true, &w, 1)
	h.failOn("write")
	_, code, err := h.Append(h.batch(1, 10), true, &w, 2)
	if code != errcode.KafkaStorageError || !errors.Is(err, errDisk) {
		t.Errorf("append: %v, %v", code, err)
	}
	w.expect(t, 0, errcode.KafkaStorageError)
	w.expect(t, 1, errcode.KafkaStorageError)
	w.expectNone(t, 2)
}

func TestFailedRetentionFailsAllWaiters(t *testing.T) {
	s := syncedSettings()
	s.Log = commitlog.DefaultConfig()
	s.Log.SegmentBytes = 1000
	s.Log.RetentionBytes = 1000
	s.Log.DeleteEnabled = true
	h := newLeader(t, s)
	var w outcomes
	for range 4 {
		h.append(h.batch(1, 900), false, nil, 0)
	}
	if err := h.Flush(); err != nil {
		t.Fatal(err)
	}
	h.append(h.batch(1, 10), true, &w, 0)
	h.failOn("rename")
	if r, err := h.ApplyRetention(time.Now()); err != nil || r.Segments == 0 {
		t.Fatalf("retain: %+v, %v", r, err)
	}
	if err := h.DeleteObsoleteFiles(time.Now(), h.Log().Start()); !errors.Is(err, errDisk) {
		t.Fatalf("DeleteObsoleteFiles: %v", err)
	}
	w.expect(t, 0, errcode.KafkaStorageError)
	if h.Online() {
		t.Error("online after a failed rename")
	}
}

// Retention keeps expired but uncommitted records, so the log start offset never passes the high
// watermark (INV-R8).
func TestKAFKA5634RetentionStopsAtTheHighWatermark(t *testing.T) {
	s := syncedSettings()
	s.Log = commitlog.DefaultConfig()
	s.Log.SegmentBytes = 1000
	s.Log.RetentionMs = 1
	s.Log.DeleteEnabled = true
	h := newLeader(t, s)
	for _, committed := range []moldau.Offset{0, 3} {
		for range 3 {
			h.append(h.batch(1, 900), false, nil, 0)
		}
		_, err := h.ApplyRetention(time.Now().Add(time.Second))
		if err != nil || h.HighWatermark() != committed || h.Log().Start() != committed {
			t.Fatalf("retention has moved the start to %d: %v; the high watermark is %d, want %d",
				h.Log().Start(), err, h.HighWatermark(), committed)
		}
		if err := h.Flush(); err != nil {
			t.Fatal(err)
		}
	}
}

// A waiter fails if retention cannot open the index of an old segment.
func TestRetentionIndexErrorFailsWaiters(t *testing.T) {
	s := syncedSettings()
	s.Log = commitlog.DefaultConfig()
	s.Log.SegmentBytes = 1000
	s.Log.RetentionMs = 1
	s.Log.DeleteEnabled = true
	first := newLeader(t, s)
	for range 4 {
		first.append(first.batch(1, 900), false, nil, 0)
	}
	if err := first.MarkGone().Close(); err != nil {
		t.Fatal(err)
	}
	h := newHarness(t, s)
	log, err := commitlog.Open(commitlog.Options{
		FS:            first.fs,
		Now:           time.Now,
		Dir:           "/data/pageviews-3",
		Partition:     pageviews,
		TopicID:       ident.TopicID{1},
		Config:        s.Log,
		Clean:         true,
		RecoveryPoint: 4,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = log.Close() }) // it has failed
	h.lead(2, 1)
	if err := h.FinishLoading(log, 4); err != nil {
		t.Fatal(err)
	}
	var w outcomes
	h.append(h.batch(1, 10), true, &w, 0)
	first.failOn("open")
	if _, err := h.ApplyRetention(time.Now()); !errors.Is(err, errDisk) {
		t.Fatalf("retain: %v", err)
	}
	w.expect(t, 0, errcode.KafkaStorageError)
}

// Waiters must fail, not succeed, if the next leader epoch cannot start.
func TestFailedBecomeLeaderFailsWaiters(t *testing.T) {
	h := newLeader(t, syncedSettings())
	var w outcomes
	h.append(h.batch(1, 10), true, &w, 0)
	if err := h.Log().Close(); err != nil {
		t.Fatal(err)
	}
	err := h.BecomeLeader(Leadership{
		Self:     1,
		Epoch:    2,
		Replicas: []ident.BrokerID{1},
		InSync:   []ident.BrokerID{1},
	}, h.Settings())
	if !errors.Is(err, commitlog.ErrClosed) {
		t.Fatalf("lead: %v", err)
	}
	w.expect(t, 0, errcode.KafkaStorageError)
}

func TestMarkGone(t *testing.T) {
	h := newLeader(t, syncedSettings())
	var w outcomes
	var ready ReadyList
	h.append(h.batch(1, 10), true, &w, 0)
	h.Watch(NewWatch(&ready, nil))
	log := h.MarkGone()
	w.expect(t, 0, errcode.NotLeaderOrFollower)
	if log == nil || !woken(&ready) || h.Log() != nil {
		t.Errorf("log %v after MarkGone", log)
	}
	if h.MarkGone() != nil {
		t.Error("MarkGone returned the log twice")
	}
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}
	if _, code, _ := h.Append(h.batch(1, 10), true, &w, 1); code != errcode.NotLeaderOrFollower {
		t.Errorf("append: %v", code)
	}
	if res := h.read(0); res.Code != errcode.NotLeaderOrFollower {
		t.Errorf("read: %v", res.Code)
	}
	if err := h.Flush(); err != nil {
		t.Errorf("flush: %v", err)
	}
	h.Fail(errDisk)
	if !h.IsGone() {
		t.Error("Fail changed the state of a removed partition")
	}
}

// A sync error is ignored if the topic is deleted during the sync.
func TestMarkGoneDuringFlush(t *testing.T) {
	h := newLeader(t, syncedSettings())
	h.append(h.batch(1, 10), false, nil, 0)
	h.mu.Lock()
	h.fail = func(op memfs.Op) error {
		if op.Kind == "sync" {
			h.Partition.MarkGone()
			return errDisk
		}
		return nil
	}
	h.mu.Unlock()
	if err := h.Flush(); err != nil {
		t.Errorf("flush: %v", err)
	}
}

// The partition fails during a sync that then succeeds. The waiter has already failed, so the high
// watermark must not advance.
func TestFailureDuringSync(t *testing.T) {
	h := newLeader(t, syncedSettings())
	var w outcomes
	h.append(h.batch(1, 10), true, &w, 0)
	h.mu.Lock()
	h.fail = func(op memfs.Op) error {
		if op.Kind == "sync" {
			h.Partition.Fail(errDisk)
		}
		return nil
	}
	h.mu.Unlock()
	if err := h.Flush(); err != nil {
		t.Fatal(err)
	}
	w.expect(t, 0, errcode.KafkaStorageError)
	if hw := h.HighWatermark(); hw != 0 {
		t.Errorf("the high watermark rose to %d after the failure", hw)
	}
}

func TestFinishLoading(t *testing.T) {
	t.Run("after MarkGone", func(t *testing.T) {
		h := newHarness(t, defaultSettings())
		h.lead(1, 1)
		if h.MarkGone() != nil {
			t.Error("there was no log yet")
		}
		<-h.Loaded()
		if err := h.FinishLoading(h.openLog(), 0); !errors.Is(err, ErrGone) {
			t.Errorf("opened: %v", err)
		}
	})
	t.Run("after Fail", func(t *testing.T) {
		h := newHarness(t, defaultSettings())
		h.Fail(errDisk)
		h.Fail(errors.New("another"))
		<-h.Loaded()
		if err := h.FinishLoading(h.openLog(), 0); !errors.Is(err, ErrOffline) || h.Failure() != errDisk {
			t.Errorf("opened: %v, failure %v", err, h.Failure())
		}
		if h.MarkGone() != nil {
			t.Error("MarkGone returned a log that the partition does not own")
		}
	})
	t.Run("with a leader epoch older than the log's", func(t *testing.T) {
		h := newHarness(t, defaultSettings())
		log := h.openLog()
		if err := log.AssignEpoch(9); err != nil {
			t.Fatal(err)
		}
		h.lead(1, 1)
		if err := h.FinishLoading(log, 0); err == nil || h.Online() || h.MarkGone() != nil {
			t.Errorf("opened: %v", err)
		}
		<-h.Loaded()
	})
	t.Run("before BecomeLeader", func(t *testing.T) {
		h := newHarness(t, defaultSettings())
		h.open()
		if _, code, _ := h.Append(h.batch(1, 10), false, nil, 0); code != errcode.NotLeaderOrFollower {
			t.Errorf("append without a leadership: %v", code)
		}
		h.lead(3, 1)
		h.append(h.batch(1, 10), false, nil, 0)
		if got := h.Log().EpochAt(0); got != 3 {
			t.Errorf("epoch %d in the log, want 3", got)
		}
	})
	t.Run("with a high watermark beyond its log", func(t *testing.T) {
		h := newHarness(t, syncedSettings())
		h.lead(1, 1)
		if err := h.FinishLoading(h.openLog(), 500); err != nil || h.HighWatermark() != 0 {
			t.Errorf("opened: %v, high watermark %d", err, h.HighWatermark())
		}
	})
	t.Run("wakes watchers", func(t *testing.T) {
		h := newHarness(t, defaultSettings())
		var ready ReadyList
		h.Watch(NewWatch(&ready, nil))
		h.open()
		if !woken(&ready) {
			t.Error("the watcher was not woken")
		}
	})
}

func TestReconfigure(t *testing.T) {
	h := newLeader(t, syncedSettings())
	var w outcomes
	var ready ReadyList
	h.append(h.batch(2, 10), true, &w, 0)
	h.Watch(NewWatch(&ready, nil))
	woken(&ready)
	s := defaultSettings()
	s.Log = commitlog.DefaultConfig()
	h.Reconfigure(&s)
	w.expect(t, 0, errcode.None)
	if h.HighWatermark() != 2 || !woken(&ready) {
		t.Errorf("high watermark %d, want 2 and a woken watcher", h.HighWatermark())
	}
	back := syncedSettings()
	back.Log = s.Log
	h.Reconfigure(&back)
	if at := h.append(h.batch(1, 10), true, &w, 1); !at.Pending || h.HighWatermark() != 2 {
		t.Errorf("append %+v, high watermark %d", at, h.HighWatermark())
	}
}

func TestDeleteRecords(t *testing.T) {
	h := newLeader(t, syncedSettings())
	h.append(h.batch(10, 10), false, nil, 0)
	if err := h.Flush(); err != nil {
		t.Fatal(err)
	}
	h.append(h.batch(5, 10), false, nil, 0) // above the high watermark
	var ready ReadyList
	h.Watch(NewWatch(&ready, nil))
	for _, c := range []struct {
		before, start moldau.Offset
		err           error
	}{
		{4, 4, nil}, {2, 4, nil}, {11, 4, ErrOffsetOutOfRange}, {-2, 4, ErrOffsetOutOfRange},
		{-1, 10, nil}, {10, 10, nil},
	} {
		start, err := h.DeleteRecords(c.before)
		if !errors.Is(err, c.err) || (err == nil && start != c.start) {
			t.Errorf("delete before %d: %d, %v; want %d, %v", c.before, start, err, c.start, c.err)
		}
		if err == nil && !woken(&ready) {
			t.Errorf("delete before %d did not wake the watcher", c.before)
		}
	}
	if res := h.read(3); res.Code != errcode.OffsetOutOfRange {
		t.Errorf("read below the start: %v", res.Code)
	}
	h.Fail(errDisk)
	if _, err := h.DeleteRecords(-1); !errors.Is(err, ErrOffline) {
		t.Errorf("offline: %v", err)
	}
}

func TestTable(t *testing.T) {
	table := NewTable()
	h := newHarness(t, defaultSettings())
	table.Add(h.Partition)
	if table.Get(h.ID, 3) != h.Partition || table.Get(h.ID, 2) != nil || table.Len() != 1 || len(table.All()) != 1 {
		t.Error("the partition is not in the table")
	}
	other := New(moldau.TopicPartition{Topic: "t", Partition: 4}, h.ID, h.LogDir(), h.flusher, h.Stats(), h.Settings())
	table.Add(other) // appends to the cached list
	all := table.All()
	all[0] = nil // All returns a copy
	all = table.All()
	if !slices.Equal(all, []*Partition{h.Partition, other}) {
		t.Errorf("after another was added: %v", all)
	}
	if table.Remove(h.ID, 3) != h.Partition || table.Remove(h.ID, 3) != nil || table.Len() != 1 {
		t.Error("the partition cannot be removed")
	}
	all = table.All()
	if !slices.Equal(all, []*Partition{other}) {
		t.Errorf("after one was removed: %v", all)
	}
}

// Appends and reads must not allocate.
func TestHotPathAllocations(t *testing.T) {
	h := newHarness(t, defaultSettings())
	h.lead(1, 1)
	log, err := commitlog.Open(commitlog.Options{
		FS:        env.OS{},
		Now:       time.Now,
		Dir:       filepath.Join(t.TempDir(), "pageviews-3"),
		Partition: pageviews,
		TopicID:   ident.TopicID{1},
		Config:    h.Settings().Log,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	if err := h.FinishLoading(log, 0); err != nil {
		t.Fatal(err)
	}
	b := h.batch(1, 100)
	if n := testing.AllocsPerRun(300, func() { h.append(b, true, nil, 0) }); n > 0 {
		t.Errorf("%v allocations for an append", n)
	}
	if n := testing.AllocsPerRun(300, func() { h.read(200) }); n > 0 {
		t.Errorf("%v allocations for a read", n)
	}
}

func TestPanicLeavesNoPartitionLocked(t *testing.T) {
	h := newHarness(t, Settings{MinInSync: 1})
	h.lead(1, 1)
	h.open()
	defer func() {
		if recover() == nil || h.CanAppend() || h.Online() {
			t.Error("a broken invariant did not stop the partition")
		}
	}()
	h.append(append(h.batch(1, 10), "no batch ends so"...), true, nil, 0)
}
