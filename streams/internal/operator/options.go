package operator

import (
	"time"

	"github.com/moldau/moldau/internal/proto/partitioning"
	"github.com/moldau/moldau/streams/internal/cache"
	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/internal/plan"
	"github.com/moldau/moldau/streams/internal/window"
)

// Options holds the parsed options of one operator.
type Options struct {
	// Names and stores.
	plan.Names
	Stores           []Store // WithStores
	WithoutChangelog bool
	LoadFirst        bool
	LoadByTime       bool
	Retention        time.Duration
	Versioned        data.Opt[time.Duration] // the history retention
	TimeToLive       data.Opt[cache.TimeToLive]

	// Topics and partitioning.
	Partitions   int32
	Latest       bool              // FromLatest
	Hash         partitioning.Hash // HashPartitioner
	SkipKeyCheck bool              // do not verify that keys are in their expected partitions

	// When results are emitted.
	EmitEach        bool
	EmitFinal       bool
	EarlyInterval   data.Opt[time.Duration] // EmitEarly
	MaxRecords      int
	KeepsTimestamps bool

	Windows window.Options // also the grace period of a join or a deduplication

	// Null values, and calls that may fail.
	SkipNullValues   bool
	PassNullValues   bool
	Retries          int
	Timeout          time.Duration
	ConcurrentPerKey bool
}

// Store is a store or a table that can be connected to a processor.
type Store interface {
	connectTo(*plan.Builder, *plan.Node)
}
