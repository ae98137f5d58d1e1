package streams

import (
	"context"
	"encoding/binary"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
)

// accept does what `moldau streams accept` does.
func (ta *testApp) accept() {
	ta.cluster.EditOffsets(application, func(o *cluster.Offset) { o.Metadata = offsetmeta.Accept(o.Metadata) })
}

var countsChangelog = moldau.TopicPartition{Topic: "app-counts-changelog"}

// seek returns a change of the offsets of a topic, or of all topics.
func seek(topic string, by moldau.Offset, keepMetadata bool) func(*testApp) {
	return func(s *testApp) {
		s.cluster.EditOffsets(application, func(o *cluster.Offset) {
			if topic != "" && o.Topic != topic {
				return
			}
			o.Offset += by
			if !keepMetadata {
				o.Metadata = ""
			}
		})
	}
}

func (ta *testApp) must(err error) {
	ta.t.Helper()
	if err != nil {
		ta.t.Fatal(err)
	}
}

func (ta *testApp) recreate(topic string) {
	ta.cluster.DeleteTopic(topic)
	ta.must(ta.cluster.CreateTopics(ta.t.Context(), []cluster.Topic{{Name: topic, Partitions: 1}}))
}

func (ta *testApp) countWords(words string) error {
	ta.send("lines", 0, record.Record{Value: []byte(words)})
	return ta.app.RunUntilIdle(ta.now)
}

// TestMismatchStopsTheApplication damages a word count whose input passes a repartition topic. It
// must stop before it writes anything, again after a restart, and continue once that is accepted.
func TestMismatchStopsTheApplication(t *testing.T) {
	t.Parallel()
	truncate := func(s *testApp) { s.must(s.cluster.Truncate(countsChangelog, 0)) }
	for name, c := range map[string]struct {
		damage            func(*testApp)
		want              string
		whileRunning      bool // a running instance notices it too
		needsTransactions bool
		needsSeek         bool
		isRefilled        bool // if there is local state; see refill_test.go
	}{
		"changelog recreated": {
			damage:     func(s *testApp) { s.recreate(countsChangelog.Topic) },
			want:       "has lost state",
			isRefilled: true,
		},
		"changelog truncated": {damage: truncate, want: "has lost state"},
		"changelog truncated and grown again": {
			damage: func(s *testApp) {
				truncate(s)
				for range 20 {
					s.send(countsChangelog.Topic, 0, record.Record{Key: []byte("z"), Value: make([]byte, 8)})
				}
			},
			want:       "no longer has the record",
			isRefilled: true,
		},
		"start of changelog deleted": {
			damage: func(s *testApp) {
				s.must(s.cluster.DeleteRecords(s.t.Context(), []cluster.Position{cluster.At(countsChangelog, 1)}))
			},
			want:       "now starts at 1",
			isRefilled: true,
		},
		"foreign tombstone": {
			damage:            func(s *testApp) { s.send(countsChangelog.Topic, 0, record.Record{Key: []byte("a")}) },
			want:              "is ahead of the input offsets",
			needsTransactions: true,
		},
		"input rewound":           {damage: seek("lines", -1, false), want: "a tool has set the offset of lines-0"},
		"input skipped":           {damage: seek("lines", 1, false), want: "a tool has set the offset of lines-0"},
		"all offsets rewound":     {damage: seek("", -1, false), want: "a tool has set the offset"},
		"moved with its metadata": {damage: seek("lines", -1, true), want: "was moved from 3 to 2"},
		"input offsets deleted":   {damage: seek("lines", -100, false), want: "no committed offsets for lines-0"},
		"group deleted":           {damage: seek("", -100, false), want: "no committed offsets", needsSeek: true},
		"input recreated": {
			damage:       func(s *testApp) { s.recreate("lines") },
			want:         "deleted and recreated",
			whileRunning: true,
		},
		"input truncated": {
			damage:       func(s *testApp) { s.must(s.cluster.Truncate(moldau.TopicPartition{Topic: "lines"}, 1)) },
			want:         "the log was truncated",
			whileRunning: true,
		},
		"input deleted unread": {
			damage: func(s *testApp) {
				s.send("lines", 0, record.Record{Value: []byte("lost")})
				lines := moldau.TopicPartition{Topic: "lines"}
				s.must(s.cluster.DeleteRecords(s.t.Context(), []cluster.Position{cluster.At(lines, 4)}))
			},
			want:         "deleted before they were read",
			whileRunning: true,
		},
	} {
		for _, mode := range []string{"local state", "no local state", "at least once", "running"} {
			if (mode == "running" && !c.whileRunning) || (mode == "at least once" && c.needsTransactions) {
				continue
			}
			if c.isRefilled && mode != "no local state" {
				continue
			}
			t.Run(name+", "+mode, func(t *testing.T) {
				s := newTestApp(t, wordCount(), 1, "lines", "words")
				s.config.ExactlyOnce = mode != "at least once"
				s.restart()
				for range 3 {
					s.must(s.countWords("a b"))
				}
				results := len(s.read("words"))
				c.damage(s)
				if mode == "no local state" {
					s.config.Engine = state.NewMemory()
				}
				for attempt := range 2 {
					if mode != "running" || attempt > 0 {
						s.kill()
						s.restart()
					}
					err := s.countWords("c d e f g h i j k l m n")
					isExpected := err != nil && strings.Contains(err.Error(), "moldau streams accept app")
					if !isExpected || !strings.Contains(err.Error(), c.want) {
						t.Fatalf("attempt %d: got %v, want %q and the remedy", attempt, err, c.want)
					}
					if n := len(s.read("words")); n != results {
						t.Fatalf("attempt %d has committed %d results", attempt, n-results)
					}
				}
				if c.needsSeek {
					return
				}
				s.kill()
				s.accept()
				s.restart()
				s.processAll()
				s.must(s.countWords("new"))
				s.restart()
				s.must(s.countWords("new"))
				if got := latestValues(s.read("words"))["new"]; got != "\x00\x00\x00\x00\x00\x00\x00\x02" {
					t.Errorf("after accepting, the count of a new word is %q", got)
				}
			})
		}
	}
}

// TestOlderOffsetsAreNoticed restores a backup of the offsets, with their metadata.
func TestOlderOffsetsAreNoticed(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	Source(b, "lines", serde.String, serde.String).GroupByKey().Count()
	s := newTestApp(t, b, 1, "lines")
	count := func() error {
		s.send("lines", 0, record.Record{Key: []byte("a"), Value: []byte("a")})
		return s.app.RunUntilIdle(s.now)
	}
	s.must(count())
	saved := make(map[moldau.TopicPartition]cluster.Offset)
	s.cluster.EditOffsets(application, func(o *cluster.Offset) { saved[o.TopicPartition] = *o })
	s.must(count())
	s.cluster.EditOffsets(application, func(o *cluster.Offset) { *o = saved[o.TopicPartition] })
	s.restart()
	if err := count(); err == nil || !strings.Contains(err.Error(), "is ahead of the input offsets") {
		t.Errorf("got %v", err)
	}
}

// TestStateOfAnotherHistoryIsRebuilt copies the state from a cluster with the same topic IDs and
// offsets, as after a restore from a backup.
func TestStateOfAnotherHistoryIsRebuilt(t *testing.T) {
	t.Parallel()
	other := newTestApp(t, wordCount(), 1, "lines", "words")
	other.must(other.countWords("b"))
	s := newTestApp(t, wordCount(), 1, "lines", "words")
	s.must(s.countWords("a"))
	s.must(s.countWords("c"))
	s.config.Engine = other.config.Engine
	s.restart()
	s.processAll()
	s.checkStores()
}

// TestCompactionIsNoMismatch removes tombstones at once, as a lowered delete.retention.ms does. One
// was the last record, and a store that has missed them must not keep their rows.
func TestCompactionIsNoMismatch(t *testing.T) {
	t.Parallel()
	for _, exactlyOnce := range []bool{true, false} {
		b := NewBuilder()
		stringSource(b, "in").ToTable(Materialized("rows"))
		s := newTestApp(t, b, 1, "in")
		s.config.ExactlyOnce = exactlyOnce
		outdated := s.config.Engine
		current := state.NewMemory()
		write := func(engine state.Engine, key string, value []byte) {
			s.config.Engine = engine
			s.restart()
			s.send("in", 0, record.Record{Key: []byte(key), Value: value})
			s.processAll()
			s.checkStores()
		}
		write(outdated, "dead", []byte("row"))
		write(outdated, "also dead", []byte("row"))
		write(outdated, "alive", []byte("row"))
		write(current, "dead", nil)
		write(current, "also dead", nil)
		s.must(s.cluster.Compact("app-rows-changelog"))
		write(outdated, "new", []byte("row"))
		write(current, "newer", []byte("row"))
		write(state.NewMemory(), "newest", []byte("row"))
	}
}

// TestResetIsNoMismatch does what the reset tools do.
func TestResetIsNoMismatch(t *testing.T) {
	t.Parallel()
	s := newTestApp(t, wordCount(), 1, "lines", "words")
	s.must(s.countWords("a"))
	s.must(s.countWords("a"))
	topics, err := s.cluster.Topics(t.Context())
	s.must(err)
	for _, topic := range topics {
		if strings.HasPrefix(topic, "app-") {
			s.cluster.DeleteTopic(topic)
			seek(topic, -100, false)(s)
		}
	}
	seek("lines", -1, false)(s)
	s.restart()
	s.must(s.countWords("a"))
	if got := latestValues(s.read("words"))["a"]; got != "\x00\x00\x00\x00\x00\x00\x00\x02" {
		t.Errorf("the count is %q, want 2", got)
	}
}

// startCounter counts in a store how often its task was opened.
type startCounter struct{ starts KeyValueStore[string, int64] }

func (s *startCounter) Init(c *ProcessorContext[string, string]) error {
	starts := s.starts.Open(c)
	n, _, err := starts.Get("starts")
	if err != nil {
		return err
	}
	return starts.Put("starts", n+1)
}

func (s *startCounter) Process(*ProcessorContext[string, string], Record[string, string]) error {
	return nil
}

// The task of the empty partition has nothing to commit but what Init has written.
func TestWriteInInitIsNoMismatch(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	starts := NewKeyValueStore("starts", serde.String, serde.Int64)
	supplier := func() Processor[string, string, string, string] { return &startCounter{starts} }
	Process(stringSource(b, "in"), supplier, WithStores(starts))
	s := newTestApp(t, b, 2, "in")
	for range 4 {
		s.send("in", 0, record.Record{Key: []byte("k"), Value: []byte("v")})
		s.processAll()
		s.checkStores()
		s.restart()
	}
}

// slowReader gets no further than the first batch of topic "lines".
type slowReader struct{ cluster.Cluster }

func (r slowReader) Fetch(ctx context.Context, from []cluster.Position, wait time.Duration) ([]cluster.Fetched, error) {
	fetched, err := r.Cluster.Fetch(ctx, from, wait)
	for n := range fetched {
		f := &fetched[n]
		switch {
		case f.Topic != "lines" || len(f.Records) == 0:
		case binary.BigEndian.Uint64(f.Records) == 0: // the base offset, which the length follows
			f.Records = f.Records[:12+binary.BigEndian.Uint32(f.Records[8:])]
		default:
			f.Records = nil
		}
	}
	return fetched, err
}

// Retention may overtake a new application, but only within the records that it found at its start.
func TestRetentionDuringTheFirstRun(t *testing.T) {
	t.Parallel()
	const initialEnd = 3
	for _, restarts := range []bool{false, true} {
		for _, logStart := range []moldau.Offset{initialEnd - 1, initialEnd, initialEnd + 1} {
			s := newTestApp(t, wordCount(), 1, "lines", "words")
			s.client = slowReader{s.cluster}
			s.restart()
			for range initialEnd {
				s.send("lines", 0, record.Record{Value: []byte("old")})
			}
			s.processAll()
			s.send("lines", 0, record.Record{Value: []byte("new")})
			lines := moldau.TopicPartition{Topic: "lines"}
			s.must(s.cluster.DeleteRecords(t.Context(), []cluster.Position{cluster.At(lines, logStart)}))
			if restarts {
				s.client = s.cluster
				s.restart()
			}
			err := s.app.RunUntilIdle(s.now)
			if logStart > initialEnd {
				if err == nil || !strings.Contains(err.Error(), "deleted before they were read") {
					t.Errorf("a new record was lost, but the error is %v", err)
				}
				continue
			}
			s.must(err)
			s.client = s.cluster
			s.restart()
			s.processAll()
			if got := latestValues(s.read("words"))["new"]; got != "\x00\x00\x00\x00\x00\x00\x00\x01" {
				t.Errorf("with log start %d, the count of the new word is %q", logStart, got)
			}
		}
	}
}
