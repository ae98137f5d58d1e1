package config

import (
	"strings"
	"time"
)

// RemoteStorage holds a broker's settings for tiered storage (KIP-405).
type RemoteStorage struct {
	URL      string // s3://bucket/prefix or file:///path; empty if the broker has no remote storage
	Endpoint string // URL of the S3 service; empty: from the environment, or Amazon S3
	Region   string // empty: from the environment, or detected

	TaskInterval       time.Duration // between passes that upload and delete segments
	RetryBackoff       time.Duration // after the first failure of a task
	RetryBackoffMax    time.Duration
	RetryJitter        float64 // as a fraction of the backoff
	CopierThreads      int32   // concurrent uploads
	ExpirationThreads  int32   // concurrent deletions
	CopyBytesPerSecond int64   // math.MaxInt64: no limit

	ReaderThreads       int32 // concurrent reads
	ReaderMaxPending    int32 // queued reads
	FetchBytesPerSecond int64 // math.MaxInt64: no limit
	FetchMaxWait        time.Duration
	ListOffsetsTimeout  time.Duration
	CacheBytes          int64 // memory for batches that were read or read ahead
	IndexCacheBytes     int64 // memory for the indexes of remote segments
}

// Enabled reports whether the broker has remote storage.
func (s RemoteStorage) Enabled() bool { return s.URL != "" }

// Tier holds a topic's settings for tiered storage. The values that refer to another key are
// resolved, so a negative number always means that there is no limit.
type Tier struct {
	Enabled         bool
	CopyDisabled    bool // the remote log is read-only
	DeleteOnDisable bool

	LocalRetentionMs    int64
	LocalRetentionBytes int64
	// A sealed segment is uploaded once its newest record is CopyLagMs old, or CopyLagBytes of newer
	// data follow it (KIP-1241). If both are negative, it is uploaded at once.
	CopyLagMs    int64
	CopyLagBytes int64
}

// The keys that other packages name in requests and messages.
const (
	RemoteStorageURLKey    = "moldau.remote.storage.url"
	RemoteStorageEnableKey = "remote.storage.enable"
)

// The values with which a key takes the value of another key.
const (
	sameAsRetention      = -2 // in local.retention.*
	sameAsLocalRetention = -1 // in remote.copy.lag.*
)

// Tiered reports whether the overrides of a topic enable tiered storage.
func Tiered(overrides map[string]string) bool {
	return strings.EqualFold(strings.TrimSpace(overrides[RemoteStorageEnableKey]), "true")
}

func (r *reader) readRemoteStorage(b *Broker) {
	b.RemoteStorage = RemoteStorage{
		URL: r.get(RemoteStorageURLKey), Endpoint: r.get("moldau.remote.storage.endpoint"), Region: r.get("moldau.remote.storage.region"),

		TaskInterval:       r.ms("remote.log.manager.task.interval.ms"),
		RetryBackoff:       r.ms("remote.log.manager.task.retry.backoff.ms"),
		RetryBackoffMax:    r.ms("remote.log.manager.task.retry.backoff.max.ms"),
		RetryJitter:        r.float("remote.log.manager.task.retry.jitter"),
		CopierThreads:      r.threads("remote.log.manager.copier.thread.pool.size"),
		ExpirationThreads:  r.threads("remote.log.manager.expiration.thread.pool.size"),
		CopyBytesPerSecond: r.i64("remote.log.manager.copy.max.bytes.per.second"),

		ReaderThreads:       r.threads("remote.log.reader.threads"),
		ReaderMaxPending:    r.i32("remote.log.reader.max.pending.tasks"),
		FetchBytesPerSecond: r.i64("remote.log.manager.fetch.max.bytes.per.second"),
		FetchMaxWait:        r.ms("remote.fetch.max.wait.ms"),
		ListOffsetsTimeout:  r.ms("remote.list.offsets.request.timeout.ms"),
		CacheBytes:          r.i64("moldau.remote.storage.cache.bytes"),
		IndexCacheBytes:     r.i64("remote.log.index.file.cache.total.size.bytes"),
	}
}

// readTier reads the tiered storage keys of t, whose retention is already set.
func (r *reader) readTier(t *Topic) {
	resolve := func(name string, reference, referenced int64) int64 {
		if n := r.i64(name); n != reference {
			return n
		}
		return referenced
	}
	t.Tier = Tier{
		Enabled:             r.boolean(RemoteStorageEnableKey),
		CopyDisabled:        r.boolean("remote.log.copy.disable"),
		DeleteOnDisable:     r.boolean("remote.log.delete.on.disable"),
		LocalRetentionMs:    resolve("local.retention.ms", sameAsRetention, t.RetentionMs),
		LocalRetentionBytes: resolve("local.retention.bytes", sameAsRetention, max(t.RetentionBytes, -1)),
	}
	t.Tier.CopyLagMs = resolve("remote.copy.lag.ms", sameAsLocalRetention, t.Tier.LocalRetentionMs)
	t.Tier.CopyLagBytes = resolve("remote.copy.lag.bytes", sameAsLocalRetention, t.Tier.LocalRetentionBytes)
}
