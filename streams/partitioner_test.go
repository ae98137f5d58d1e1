package streams

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/serde"
)

func byLength(key string, partitions int) int { return len(key) % partitions }

// keysByPartition returns the distinct keys of a topic's first three partitions, as "partition:key".
func (ta *testApp) keysByPartition(topic string) (all []string) {
	for p := range int32(3) {
		records, _, err := ta.cluster.Committed(moldau.TopicPartition{Topic: topic, Partition: p}, 0)
		if err != nil {
			ta.t.Fatal(err)
		}
		for _, r := range records {
			all = append(all, fmt.Sprintf("%d:%s", p, strings.TrimRight(string(r.Key), "\x00")))
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// TestPartitionersChoosePartitions checks sinks and repartition topics (ST-26, ST-27).
func TestPartitionersChoosePartitions(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	in := stringSource(b, "in")
	in.To("sink").WithPartitioner(byLength)
	in.ToFunc(func(Record[string, string]) string { return "dynamic" }).WithPartitioner(byLength)
	counts := CountWindows(in.Repartition(Named("by")).WithPartitioner(byLength).GroupByKey(),
		Tumbling(time.Hour, Grace(0)))
	counts.ToStream().To("windows").WithPartitioner(func(w Windowed[string], n int) int { return byLength(w.Key, n) })
	in.To("multicast").WithMulticast(func(r Record[string, string], _ int) []int { return []int{0, 1}[:len(r.Key)-1] })
	s := newTestApp(t, b, 3, "in", "sink", "dynamic", "windows", "multicast")
	for _, key := range []string{"a", "bb", "ccc"} {
		s.send("in", 0, record.Record{Key: []byte(key), Value: []byte("v")})
	}
	s.processAll()
	for _, topic := range []string{"sink", "dynamic", "windows", "app-by-repartition", "multicast"} {
		want := "[0:ccc 1:a 2:bb]"
		if topic == "multicast" {
			want = "[0:bb 0:ccc 1:ccc]"
		}
		if got := fmt.Sprint(s.keysByPartition(topic)); got != want {
			t.Errorf("%s has %s, want %s", topic, got, want)
		}
	}
}

// TestCustomPartitioningEqualsBatch joins a rekeyed stream with a table that has a partitioner, and
// counts a merge of differently partitioned streams (ST-92).
func TestCustomPartitioningEqualsBatch(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	custom := Source(b, "custom", serde.String, serde.String).WithPartitioner(byLength)
	hashed := stringSource(b, "in").Repartition()
	LeftJoinTable(SelectKey(hashed, valueAsKey), custom.ToTable(), leftJoinWithBar).To("joined")
	MapValues(custom.Merge(hashed).GroupByKey().Count(Named("merged")).ToStream(),
		func(n int64) string { return fmt.Sprint(n) }).To("counts")
	s, r := newTestApp(t, b, 3, "in", "custom", "joined", "counts"), rand.New(rand.NewPCG(1, 0))
	joined, counts := make(map[string]string), make(map[string]string)
	for n := range 30 {
		key := strings.Repeat("k", r.IntN(6)) + fmt.Sprint(n)
		s.send("custom", int32(byLength(key, 3)), record.Record{
			Key:       []byte(key),
			Value:     fmt.Append(nil, n),
			Timestamp: 1,
		})
		s.send("in", r.Int32N(3), record.Record{Key: []byte(key), Value: []byte(key), Timestamp: 2})
		joined[key], counts[key] = fmt.Sprint(key, "|", n), "2"
	}
	s.processAll()
	for topic, want := range map[string]map[string]string{"joined": joined, "counts": counts} {
		if got := latestValues(s.read(topic)); !maps.Equal(got, want) {
			t.Errorf("%s has %v, want %v", topic, got, want)
		}
	}
}

func TestPartitionerErrors(t *testing.T) {
	t.Parallel()
	for want, build := range map[string]func(*Builder){
		"a and b are not co-partitioned": func(b *Builder) {
			JoinTable(Source(b, "a", serde.String, serde.String).WithPartitioner(byLength),
				stringSource(b, "b").ToTable(), joinWithBar)
		},
		"must directly follow Source": func(b *Builder) {
			in := stringSource(b, "a")
			in.To("b")
			in.WithPartitioner(byLength)
		},
		"must directly follow TableSource": func(b *Builder) {
			stringSource(b, "a").ToTable().WithPartitioner(byLength)
		},
		"only one of HashPartitioner, WithPartitioner and WithMulticast": func(b *Builder) {
			stringSource(b, "a").To("b", HashPartitioner(CRC32)).WithPartitioner(byLength)
		},
	} {
		b := NewBuilder()
		build(b)
		if _, err := b.Build(); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("Build returns %v, want an error with %q", err, want)
		}
	}
	b := NewBuilder()
	stringSource(b, "in").To("out").WithPartitioner(func(_ string, n int) int { return n })
	s := newTestApp(t, b, 2, "in", "out")
	s.send("in", 0, record.Record{Key: []byte("k"), Value: []byte("v")})
	err := s.app.RunUntilIdle(s.now)
	if !strings.Contains(fmt.Sprint(err), "returned partition 2, but topic out has 2 partitions") {
		t.Errorf("the error is %v", err)
	}
}
