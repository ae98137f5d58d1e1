package run

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/metric"
)

// stats counts what an instance does. Whoever counts asks for a counter once and keeps it, so that a record costs no more than an addition at
// most. (P-7)
type stats struct {
	commits                         metric.Histogram
	rollbacks, rebalances, restored atomic.Int64

	mu struct {
		sync.Mutex
		drops     map[string]*DropCounters                // by operator
		written   map[string]*atomic.Int64                // records, by topic
		processed map[TaskID]*atomic.Int64                // records
		restores  map[moldau.TopicPartition]*atomic.Int64 // records that are left of a changelog
	}
}

// DropCounters are records that an operator has left out, as its rules say. Those of a commit that fails are counted again.
type DropCounters struct {
	NullKey, NullValue, Failed atomic.Int64

	late, noRow atomic.Int64
	logFirst    func(reason string, cause error) // a person, of the first one
}

// Late counts a record for which there is no window any more.
func (l *DropCounters) Late() {
	if l.late.Add(1) == 1 {
		l.logFirst("come late", errLate)
	}
}

// NoRow counts a record whose key has no row in the table of a join.
func (l *DropCounters) NoRow() {
	if l.noRow.Add(1) == 1 {
		l.logFirst("find no row in the table", errNoRow)
	}
}

// Null counts a record without a key, or if it has one, without a value.
func (l *DropCounters) Null(key bool) {
	if key {
		l.NullKey.Add(1)
	} else {
		l.NullValue.Add(1)
	}
}

// DropCounters are those of an operator.
func (t *Task) DropCounters(node string) *DropCounters { return t.worker.instance.dropCounters(node) }

func (i *Instance) dropCounters(node string) *DropCounters {
	i.stats.mu.Lock()
	defer i.stats.mu.Unlock()
	l := getOrCreate(&i.stats.mu.drops, node)
	if l.logFirst == nil {
		l.logFirst = func(reason string, cause error) {
			i.log(fmt.Sprintf("operator %s leaves out records that %s", node, reason), cause)
		}
	}
	return l
}

var (
	errLate  = errors.New("their windows were closed already; if they are to count, give the windows a longer streams.Grace")
	errNoRow = errors.New("it has other keys, or got the row after the record, by their times; a left join keeps such records, and a GlobalTable has all rows first")
)

// getOrCreate is the value of a key, made if it is not there.
func getOrCreate[K comparable, V any](m *map[K]*V, key K) *V {
	if *m == nil {
		*m = make(map[K]*V)
	}
	if (*m)[key] == nil {
		(*m)[key] = new(V)
	}
	return (*m)[key]
}

func (m *stats) writtenTo(topic string) *atomic.Int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return getOrCreate(&m.mu.written, topic)
}

func (m *stats) processedBy(t TaskID) *atomic.Int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return getOrCreate(&m.mu.processed, t)
}

func (m *stats) restoreRemaining(changelog moldau.TopicPartition) *atomic.Int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return getOrCreate(&m.mu.restores, changelog)
}
