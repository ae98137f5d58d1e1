package share

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/sharestate"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// testLog is the log of a partition in memory.
type testLog struct {
	batches    []record.Batch
	start, end moldau.Offset
	epochs     []epochStart
	aborted    []AbortedTxn
	producers  ident.ProducerID
	codecs     record.Codecs
}

type epochStart struct {
	epoch ident.LeaderEpoch
	start moldau.Offset
}

func defaultConfig() config.ShareDelivery {
	return config.ResolveShareDelivery(config.Layers{
		Resource: map[string]string{"errors.deadletterqueue.topic.name": "dlq.test"},
	})
}

// append adds a batch with a record for each key, as part of a transaction if b has a producer. A
// key that begins with + is also the DelayHeader.
func (l *testLog) append(b *record.Builder, timestamp moldau.Timestamp, keys [][]byte) {
	b.Reset(l.end)
	for _, key := range keys {
		r := record.Record{Timestamp: timestamp, Key: key, Value: []byte("v")}
		if delay, ok := bytes.CutPrefix(key, []byte("+")); ok {
			r.Headers = []moldau.Header{{Key: []byte(record.DelayHeader), Value: delay}}
		}
		b.Add(r)
	}
	batch, err := b.Build(nil)
	must.NoError(err, "build a batch")
	l.add(batch)
}

func (l *testLog) add(b record.Batch) {
	l.batches = append(l.batches, b)
	l.end = b.LastOffset() + 1
}

func (l *testLog) appendPlain(timestamp moldau.Timestamp, keys [][]byte) {
	l.append(record.NewBuilder(0), timestamp, keys)
}

// appendTransaction adds a batch and its marker.
func (l *testLog) appendTransaction(timestamp moldau.Timestamp, keys [][]byte, commit bool) {
	l.producers = (l.producers + 1) % 2
	b := record.NewBuilder(0)
	b.ProducerID = l.producers
	b.Transactional = true
	first := l.end
	l.append(b, timestamp, keys)
	if !commit {
		l.aborted = append(l.aborted, AbortedTxn{Producer: l.producers, First: first, Last: l.end})
	}
	l.add(record.BuildMarker(l.end, timestamp, l.producers, 0, record.Marker{Commit: commit}))
}

// compact removes the records from first to last.
func (l *testLog) compact(first, last moldau.Offset) {
	l.compactIf(func(offset moldau.Offset) bool { return first <= offset && offset <= last })
}

func (l *testLog) compactIf(isRemoved func(moldau.Offset) bool) {
	var kept []record.Batch
	for _, b := range l.batches {
		filter := record.NewRecordFilter(&l.codecs)
		options := record.FilterOptions{Horizon: moldau.NoTimestamp, MaxBytes: 1 << 30}
		result, err := filter.Filter(b, options, func(r record.KeyInfo) bool {
			return b.IsControl() || !isRemoved(r.Offset)
		})
		must.NoError(err, "compact a batch")
		switch {
		case result.Batch != nil:
			kept = append(kept, result.Batch)
		case b.LastOffset()+1 == l.end:
			kept = append(kept, filter.Empty(b))
		}
	}
	l.batches = kept
}

// truncate removes the batches and epochs from end on.
func (l *testLog) truncate(end moldau.Offset) {
	l.end = end
	l.batches = slices.DeleteFunc(l.batches, func(b record.Batch) bool { return b.LastOffset() >= end })
	l.epochs = slices.DeleteFunc(l.epochs, func(e epochStart) bool { return e.start >= end })
	l.aborted = slices.DeleteFunc(l.aborted, func(a AbortedTxn) bool { return a.First >= end })
	for i := range l.aborted {
		l.aborted[i].Last = min(l.aborted[i].Last, end-1)
	}
}

// lead begins a leader epoch, which replaces an empty one.
func (l *testLog) lead(epoch ident.LeaderEpoch) Log {
	l.truncate(l.end)
	l.epochs = append(l.epochs, epochStart{epoch, l.end})
	return Log{LeaderEpoch: epoch, Start: l.start, End: l.end, EpochEnd: l.epochEnd}
}

// epochEnd answers as commitlog.Log.EpochEnd does.
func (l *testLog) epochEnd(requested ident.LeaderEpoch) (ident.LeaderEpoch, moldau.Offset) {
	i := slices.IndexFunc(l.epochs, func(e epochStart) bool { return e.epoch > requested })
	switch {
	case requested == l.epochs[len(l.epochs)-1].epoch:
		return requested, l.end
	case requested < 0 || i < 0:
		return ident.NoEpoch, -1
	case i == 0:
		return requested, l.epochs[0].start
	}
	return l.epochs[i-1].epoch, l.epochs[i].start
}

// read passes up to batchesMax batches to sc, and reports whether there was any. Like the broker, it
// passes only headers where they suffice.
func (l *testLog) read(sc *Scan, batchesMax int) bool {
	sc.Aborted = append(sc.Aborted, l.aborted...)
	i, _ := slices.BinarySearchFunc(l.batches, sc.Offset, func(b record.Batch, offset moldau.Offset) int {
		return int(b.LastOffset() - offset)
	})
	rest := l.batches[i:]
	for _, b := range rest[:min(len(rest), batchesMax)] {
		if header := b[:record.HeaderLen:record.HeaderLen]; !sc.NeedsRecords(header) {
			b = header
		}
		if !sc.Add(b, &l.codecs) {
			break
		}
	}
	return len(rest) > 0
}

// A fetcher drives fetches as the package comment describes.
type fetcher struct {
	member     Member
	mode       Mode
	maxRecords int32
	batchesMax int // of one read
	scan       Scan
}

func (f *fetcher) fetch(t testing.TB, now time.Time, p *Partition, l *testLog) Acquisition {
	p.ObserveLog(now, l.start, l.end)
	for range 10_000 {
		if !p.NextRead(now, f.maxRecords, &f.scan) || !l.read(&f.scan, f.batchesMax) {
			return Acquisition{}
		}
		if a := p.Acquire(now, f.member, f.mode, &f.scan); a.Records > 0 {
			return a
		}
	}
	t.Fatalf("the fetch makes no progress at offset %d", f.scan.Offset)
	return Acquisition{}
}

func allSpans(p *Partition) []span { return slices.Collect(p.within(0, endless)) }

// testStore is the share coordinator of one share partition.
type testStore struct {
	states *sharestate.States
	end    moldau.Offset
	bytes  int // written
}

func (s *testStore) write(w Write) {
	if s.states == nil {
		s.states = sharestate.New()
	}
	s.end++
	token := staterecord.FencingToken{Sequence: int64(s.end)}
	r := staterecord.ShareRecord{Value: &staterecord.ShareValue{Leader: token, State: w.State}}
	if w.Op == staterecord.UpdateShare {
		r.Kind = staterecord.ShareUpdateKind
	}
	s.bytes += len(r.AppendValue(nil))
	s.states.Replay(s.end, r)
}

func (s *testStore) read() (stored staterecord.ShareState) {
	if s.states != nil {
		s.states.Find(func(_ staterecord.ShareKey, state *staterecord.ShareState) bool {
			stored = state.Clone()
			return true
		})
	}
	return stored
}

// flush writes the state, and returns it if it has changed.
func flush(now time.Time, p *Partition) (staterecord.ShareState, bool) {
	w, ok := p.NextWrite(now)
	if ok {
		p.Written(now, w.Version)
	}
	return w.State, ok
}
