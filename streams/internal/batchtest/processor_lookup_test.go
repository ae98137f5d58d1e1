package batchtest

import (
	"fmt"
	"hash/crc32"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

const lookedUpKeys = 20

// keyLookup returns the store option of a processor, and the function that reports whether it finds a key.
type keyLookup = func(rows textStream) (streams.ProcessOption, func(*textContext, string) (bool, error))

func getRow(rows textStream) (streams.ProcessOption, func(*textContext, string) (bool, error)) {
	table := rows.ToTable()
	return streams.WithStores(table), func(c *textContext, key string) (bool, error) {
		_, ok, err := table.Open(c).Get(key)
		return ok, err
	}
}

func getVersion(rows textStream) (streams.ProcessOption, func(*textContext, string) (bool, error)) {
	table := rows.ToTable(streams.Versioned(time.Hour))
	return streams.WithStores(table), func(c *textContext, key string) (bool, error) {
		_, ok, err := table.Open(c).GetAsOf(key, minute(1))
		return ok, err
	}
}

func fetchWindow(rows textStream) (streams.ProcessOption, func(*textContext, string) (bool, error)) {
	table := streams.CountWindows(rows.GroupByKey(), streams.Tumbling(time.Hour, streams.Grace(0)))
	return streams.WithStores(table), func(c *textContext, key string) (bool, error) {
		for _, err := range streams.FetchWindows(table.Open(c), key, minute(0), minute(1)) {
			return err == nil, err
		}
		return false, nil
	}
}

func getRegroupedRow(rows textStream) (streams.ProcessOption, func(*textContext, string) (bool, error)) {
	table := streams.GroupTable(rows.ToTable(), func(key, value string) (string, string) { return value, key }).Count()
	return streams.WithStores(table), func(c *textContext, key string) (bool, error) {
		_, ok, err := table.Open(c).Get(key)
		return ok, err
	}
}

// forwardFound forwards the records of s for whose keyOf the lookup finds a row.
func forwardFound(s, rows textStream, lookup keyLookup, keyOf func(string) string, opts ...streams.ProcessOption) {
	stores, find := lookup(rows)
	p := textProcessor{process: func(c *textContext, r textRecord) error {
		ok, err := find(c, keyOf(r.Key))
		if ok {
			c.Forward(r)
		}
		return err
	}}
	p.addTo(s, append(opts, stores)...).To("out")
}

func sameKey(key string) string { return key }

// nextKey maps each of the keys of runLookups to another one.
func nextKey(key string) string { return string('a' + (key[0]-'a'+1)%lookedUpKeys) }

func murmurPartition(key string) int { return int(taskrunner.PartitionOf([]byte(key), 2)) }

// runLookups writes the same keys to other and to in, and returns the first error and the log.
func runLookups(t *testing.T, b *streams.Builder, partitionOf func(string) int) (_ textRun, log string, err error) {
	var messages strings.Builder
	config := textConfig()
	config.Logger = logtest.To(func(msg string, _ error) { fmt.Fprintln(&messages, msg) })
	r := newTextRun(t, 2)
	for n := range lookedUpKeys {
		key := string(rune('a' + n))
		r.put("other", partitionOf(key), minute(0), key)
		r.put("in", partitionOf(key), minute(1), key)
	}
	r.start(1, buildPlan(t, b), config)
	r.handleFailures(func(f taskrunner.Failure) taskrunner.FailureAction {
		t.Errorf("OnFailure was called with %v", f.Err)
		return skipAll(f)
	})
	i := r.instances[0]
	i.restartBounded(false /* keepOpen */)
	for err == nil && !i.runner.HasReachedEnd() {
		err = i.runner.RunUntilIdle(i.now())
	}
	return r, messages.String(), err
}

func TestProcessorLooksUpKeyOfAnotherPartition(t *testing.T) {
	t.Parallel()
	rekey := func(s textStream) textStream { return streams.MapKeys(s, nextKey) }
	deduplicate := func(s textStream) textStream {
		return streams.Deduplicate(s, func(key, _ string) string { return "id" + key }, time.Hour, streams.Grace(0))
	}
	unchanged := func(s textStream) textStream { return s }
	for name, c := range map[string]struct {
		move   func(textStream) textStream
		lookup keyLookup
		keyOf  func(string) string
	}{
		"deduplicated": {move: deduplicate, lookup: getRow, keyOf: sameKey},
		"rekeyed":      {move: rekey, lookup: getRow, keyOf: sameKey},
		"foreign key":  {move: unchanged, lookup: getRow, keyOf: nextKey},
		"versioned":    {move: rekey, lookup: getVersion, keyOf: sameKey},
		"windowed":     {move: rekey, lookup: fetchWindow, keyOf: sameKey},
		"regrouped":    {move: rekey, lookup: getRegroupedRow, keyOf: sameKey},
	} {
		t.Run(name, func(t *testing.T) {
			b := streams.NewBuilder()
			forwardFound(c.move(textSource(b, "in")), textSource(b, "other"), c.lookup, c.keyOf)
			_, _, err := runLookups(t, b, murmurPartition)
			if !strings.Contains(fmt.Sprint(err), "repartition the processor's input") {
				t.Errorf("got the error %v", err)
			}

			b = streams.NewBuilder()
			byLookedUpKey := streams.MapKeys(c.move(textSource(b, "in")), c.keyOf).Repartition()
			forwardFound(byLookedUpKey, textSource(b, "other"), c.lookup, sameKey)
			r, _, err := runLookups(t, b, murmurPartition)
			if found := len(r.read("out")); err != nil || found != lookedUpKeys {
				t.Errorf("with the remedy, %d rows are found and the error is %v", found, err)
			}
		})
	}
}

func TestProcessorLookupsThatDoNotStopTheApplication(t *testing.T) {
	t.Parallel()
	crcPartition := func(key string) int { return int(crc32.ChecksumIEEE([]byte(key)) % 2) }
	absentKey := func(key string) string { return key + "/absent" }
	byFirstLetter := func(key string, partitions int) int { return int(key[0]) % partitions }
	for name, c := range map[string]struct {
		add         func(b *streams.Builder)
		partitionOf func(string) int
		warns       bool
	}{
		"related key": {
			add: func(b *streams.Builder) {
				in := textSource(b, "in").WithPartitioner(byFirstLetter)
				forwardFound(in, textSource(b, "other").WithPartitioner(byFirstLetter), getRow, absentKey)
			},
			partitionOf: func(key string) int { return byFirstLetter(key, 2) },
		},
		"zero key": {
			add: func(b *streams.Builder) {
				forwardFound(textSource(b, "in"), textSource(b, "other"), getRow, func(string) string { return "" })
			},
			partitionOf: murmurPartition,
		},
		"unchecked processor": {
			add: func(b *streams.Builder) {
				forwardFound(textSource(b, "in"), textSource(b, "other"), getRow, nextKey, streams.SkipKeyCheck())
			},
			partitionOf: murmurPartition,
		},
		"unchecked input": {
			add: func(b *streams.Builder) {
				in := streams.Source(b, "in", serde.String, serde.String, streams.SkipKeyCheck())
				forwardFound(in, textSource(b, "other"), getRow, nextKey)
			},
			partitionOf: murmurPartition,
		},
		"own key in one topic with an undeclared hash": {
			add: func(b *streams.Builder) {
				in := textSource(b, "in")
				forwardFound(in, in.Filter(func(string, string) bool { return false }), getRow, sameKey)
			},
			partitionOf: crcPartition,
		},
		"other key in one topic": {
			add: func(b *streams.Builder) {
				in := textSource(b, "in")
				forwardFound(in, in, getRow, nextKey)
			},
			partitionOf: murmurPartition,
			warns:       true,
		},
		"same key in each task": {
			add: func(b *streams.Builder) {
				stores, find := getRow(textSource(b, "other"))
				p := textProcessor{
					init: func(c *textContext) error {
						_, err := find(c, "settings")
						return err
					},
					process: func(*textContext, textRecord) error { return nil },
				}
				p.addTo(textSource(b, "in"), stores)
			},
			partitionOf: murmurPartition,
			warns:       true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := streams.NewBuilder()
			c.add(b)
			_, log, err := runLookups(t, b, c.partitionOf)
			if err != nil || strings.Contains(log, "key of another partition") != c.warns {
				t.Errorf("got the error %v and the log %q", err, log)
			}
		})
	}
}
