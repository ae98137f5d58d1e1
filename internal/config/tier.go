package config

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/kit/redact"
)

// RemoteGraceKey is the broker key of RemoteStorage.GraceMs.
const RemoteGraceKey = "moldau.remote.storage.deletion.grace.ms"

// RemoteStorage holds a broker's settings for tiered storage (KIP-405).
type RemoteStorage struct {
	URL      string // one of StoreURLForms; empty if the broker has no remote storage
	Endpoint string // URL of the S3 service; empty: from the environment, or Amazon S3
	Region   string // empty: from the environment, or detected

	AddressingStyle string        // auto, path or virtual
	Timeout         time.Duration // of a request that makes no progress
	Encryption      string        // server-side; empty: as the bucket decides
	KMSKey          string
	StorageClass    string
	// VerifyRecords makes a leader download an object before it deletes its own copy of the records.
	VerifyRecords bool
	// Compress makes uploads compress the batches that are not compressed yet.
	Compress bool
	// GraceMs is the time for which no objects are deleted after a restart of all brokers, or after
	// taking the objects over from another cluster, because another cluster may still need them
	// (docs/internals/tiers-and-backups.md).
	GraceMs int64

	TaskInterval       time.Duration // between passes that upload and delete segments
	RetryBackoff       time.Duration // after the first failure of a task
	RetryBackoffMax    time.Duration
	RetryJitter        float64 // as a fraction of the backoff
	CopierThreads      int32   // concurrent uploads
	ExpirationThreads  int32   // concurrent deletions
	CopyBytesPerSecond int64   // math.MaxInt64: no limit

	ReaderThreads       int32 // concurrent reads
	FetchBytesPerSecond int64 // math.MaxInt64: no limit
	FetchMaxWait        time.Duration
	ListOffsetsTimeout  time.Duration
	CacheBytes          int64 // memory for batches that were read or read ahead
	IndexCacheBytes     int64 // memory for the indexes of remote segments
}

// Enabled reports whether the broker has remote storage.
func (s RemoteStorage) Enabled() bool { return s.URL != "" }

// Tier holds a topic's settings for tiered storage. The values that refer to another key are
// resolved, so a negative number always means that the limit does not apply.
type Tier struct {
	Enabled         bool
	CopyDisabled    bool // the remote log is read-only
	DeleteOnDisable bool

	LocalRetentionMs    int64
	LocalRetentionBytes int64
	// A sealed segment is uploaded once its newest record is CopyLagMs old, or CopyLagBytes of
	// newer data follow it (KIP-1241). If neither applies, there is nothing to wait for, and it is
	// uploaded at once.
	CopyLagMs    int64
	CopyLagBytes int64
}

// The keys that other packages name in requests and messages.
const (
	RemoteStorageURLKey    = "moldau.remote.storage.url"
	RemoteStorageEnableKey = "remote.storage.enable"
)

// StoreURLForms lists the URLs of object stores, for messages.
const StoreURLForms = "s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, " +
	"abfss://CONTAINER@ACCOUNT.dfs.core.windows.net/PREFIX or file:///PATH"

// systemEnableKey turns on tiered storage in Kafka. Here it follows RemoteStorageURLKey.
const systemEnableKey = "remote.log.storage.system.enable"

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
		URL:      r.get(RemoteStorageURLKey),
		Endpoint: r.get("moldau.remote.storage.endpoint"),
		Region:   r.get("moldau.remote.storage.region"),

		AddressingStyle: r.get("moldau.remote.storage.addressing.style"),
		Timeout:         r.ms("moldau.remote.storage.timeout.ms"),
		Encryption:      r.get("moldau.remote.storage.encryption"),
		KMSKey:          r.get("moldau.remote.storage.kms.key.id"),
		StorageClass:    r.get("moldau.remote.storage.class"),
		VerifyRecords:   r.boolean("moldau.remote.storage.verify.records"),
		Compress:        r.get("moldau.remote.storage.compression") == "zstd",
		GraceMs:         r.i64(RemoteGraceKey),

		TaskInterval:       r.ms("remote.log.manager.task.interval.ms"),
		RetryBackoff:       r.ms("remote.log.manager.task.retry.backoff.ms"),
		RetryBackoffMax:    r.ms("remote.log.manager.task.retry.backoff.max.ms"),
		RetryJitter:        r.float("remote.log.manager.task.retry.jitter"),
		CopierThreads:      r.threads("remote.log.manager.copier.thread.pool.size"),
		ExpirationThreads:  r.threads("remote.log.manager.expiration.thread.pool.size"),
		CopyBytesPerSecond: r.i64("remote.log.manager.copy.max.bytes.per.second"),

		ReaderThreads:       r.threads("remote.log.reader.threads"),
		FetchBytesPerSecond: r.i64("remote.log.manager.fetch.max.bytes.per.second"),
		FetchMaxWait:        r.ms("remote.fetch.max.wait.ms"),
		ListOffsetsTimeout:  r.ms("remote.list.offsets.request.timeout.ms"),
		CacheBytes:          r.i64("moldau.remote.storage.cache.bytes"),
		IndexCacheBytes:     r.i64("remote.log.index.file.cache.total.size.bytes"),
	}
	if !b.RemoteStorage.Enabled() {
		return
	}
	// Clients can read the URL, and the error must not repeat a secret.
	u, err := url.Parse(b.RemoteStorage.URL)
	isSupported := err == nil && slices.Contains([]string{"s3", "gs", "abfss", "file"}, u.Scheme)
	if !isSupported || redact.URL(b.RemoteStorage.URL) != b.RemoteStorage.URL {
		r.fail("%s must be %s, without credentials", RemoteStorageURLKey, StoreURLForms)
	}
	if strings.Contains(b.RemoteStorage.Endpoint, "@") {
		r.fail("moldau.remote.storage.endpoint must not contain credentials; " +
			"set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	}
	if r.isSet(systemEnableKey) && !r.boolean(systemEnableKey) {
		r.fail("%s=false contradicts %s; remove one of them", systemEnableKey, RemoteStorageURLKey)
	}
}

// warnAboutRemoteStorage warns about a config that was written for a storage plug-in of Kafka.
func (l *loader) warnAboutRemoteStorage() {
	s := l.byKey[systemEnableKey]
	if strings.EqualFold(strings.TrimSpace(s.Value), "true") &&
		strings.TrimSpace(l.byKey[RemoteStorageURLKey].Value) == "" {
		l.warnAboutSetting(s,
			"%s has no effect without %s: tiered storage is built in and loads no Java plug-in",
			s.Key, RemoteStorageURLKey)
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
	// The controller rejects this combination, but it still arises if a broker restarts with
	// log.cleanup.policy=compact. The broker opens the log with t despite the error, so t must not
	// have it compacted.
	if t.Tier.Enabled && t.CleanupPolicy.Has(CleanupCompact) {
		r.fail("%s=true: tiered storage does not support compacted topics; set cleanup.policy=delete on the topic",
			RemoteStorageEnableKey)
		t.CleanupPolicy &^= CleanupCompact
	}
}

// Compacted reports whether the cleanup policy of a topic includes compact. l has the topic's
// overrides and the broker's configs.
func Compacted(l Layers) bool {
	r := reader{layers: l, scope: ScopeTopic}
	return slices.Contains(r.list("cleanup.policy"), "compact")
}

// checkTier validates the combination of a tiered topic's limits, as Kafka does (O-40).
func (t *Topic) checkTier() error {
	tier := t.Tier
	if !tier.Enabled {
		return nil
	}
	if err := t.checkLocalRetention("" /* prefix */); err != nil {
		return err
	}
	hasOwnLocalRetention := tier.LocalRetentionMs != t.RetentionMs ||
		tier.LocalRetentionBytes != max(t.RetentionBytes, -1)
	if tier.CopyDisabled && hasOwnLocalRetention {
		return fmt.Errorf("with remote.log.copy.disable=true, new records stay on the local disks until "+
			"retention.* deletes them: "+
			"set local.retention.ms and local.retention.bytes to %d or to the values of retention.ms and "+
			"retention.bytes", sameAsRetention)
	}
	return cmp.Or(
		checkNotAbove("remote.copy.lag.ms", tier.CopyLagMs, "local.retention.ms", tier.LocalRetentionMs),
		checkNotAbove("remote.copy.lag.bytes", tier.CopyLagBytes, "local.retention.bytes", tier.LocalRetentionBytes))
}

// CheckLocalRetentionDefaults checks that a broker's default local retention does not exceed its
// default total retention.
func CheckLocalRetentionDefaults(l Layers) error {
	l.Resource = nil        // no topic's overrides
	t, _ := ResolveTopic(l) // an invalid value is reported elsewhere
	return t.checkLocalRetention("log.")
}

// checkLocalRetention compares local and total retention. prefix precedes the keys in the error.
func (t *Topic) checkLocalRetention(prefix string) error {
	return cmp.Or(
		checkNotAbove(prefix+"local.retention.ms", t.Tier.LocalRetentionMs, prefix+"retention.ms", t.RetentionMs),
		checkNotAbove(prefix+"local.retention.bytes", t.Tier.LocalRetentionBytes,
			prefix+"retention.bytes", t.RetentionBytes))
}

// checkNotAbove compares two limits, in which a negative number means that there is no limit.
func checkNotAbove(name string, value int64, limitName string, limit int64) error {
	switch {
	case limit >= 0 && value < 0:
		return fmt.Errorf("%s must not be unlimited (%d) while %s is %d", name, value, limitName, limit)
	case limit >= 0 && value > limit:
		return fmt.Errorf("%s (%d) must not be larger than %s (%d)", name, value, limitName, limit)
	}
	return nil
}
