// Package backup copies the data of a cluster into a repository, verifies backups, and restores them
// to the log directories of a new cluster.
//
// A backup copies segment files from a source. A running cluster, of one broker or many, serves them
// over the network, up to end offsets that split no transaction; see takeSnapshot. The directories
// of a stopped broker are read directly.
//
// A Repository is a directory or a bucket. Backups are incremental: a segment that the
// previous backup holds unchanged is hard-linked, or copied within the bucket, instead of being read
// again. The manifest, which lists every file with its SHA-256, is written last.
//
// A backup that loses a broker starts again with a new snapshot, and keeps the segments that
// it has copied if the leaders still have the same files.
//
// A restore creates one node at a time; see Layout. The reasons for this design are in
// docs/internals/tiers-and-backups.md.
package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/control/cluster"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Options configures Create.
type Options struct {
	Env env.Env
	// Repo receives the backup. A directory is created if it does not exist.
	Repo Repository
	// From lists the log directories of a stopped broker, including the metadata log directory. If it
	// is empty, or if that broker is running, the backup uses Transport.
	From []string
	// Transport reaches the running cluster.
	Transport Transport
	// Wait limits how long the backup waits for every partition to have a working leader.
	Wait time.Duration
	// BytesPerSecond limits the copy rate. Zero means no limit.
	BytesPerSecond int64
	// Progress, if not nil, receives the number of finished and total partitions and the bytes
	// copied. Calls are serialized.
	Progress func(done, total int, bytes int64)
	// OnRestart, if not nil, receives the reason why the backup starts again with a new snapshot.
	OnRestart func(cause error)
}

// CreateResult describes a completed backup.
type CreateResult struct {
	*Manifest
	Copied int64 // bytes
	Shared int64 // bytes reused from the previous backup
}

// attemptsMax limits how often a backup of a cluster starts. It starts again if it loses a broker or a
// log that it has yet to copy, so the limit allows for two restarts of every broker.
func attemptsMax(brokers int) int { return 1 + 2*brokers }

// Create creates a backup in o.Repo. List ignores the backup until Create succeeds, and its files
// are removed if it fails. Problems with individual partitions are not errors: they are reported by
// Manifest.Missing and Manifest.CorruptPartitions.
//
// Each partition is copied up to the end offset that its leader reported, so the backup contains
// every record acknowledged before it started. The logs of a stopped broker are copied in full.
func Create(ctx context.Context, o Options) (CreateResult, error) {
	release, err := o.Repo.prepare(ctx, o.From)
	if err != nil {
		return CreateResult{}, err
	}
	defer release()
	w := &work{dirs: make(map[string]*draftDir)}
	result, err := w.attemptUntilDone(ctx, o)
	if err != nil && w.draft != nil {
		w.draft.abort(ctx)
	}
	return result, err
}

// work is what the attempts to create one backup share.
type work struct {
	draft draft // the unfinished backup; nil until the first attempt has begun it
	id    string
	// dirs has an entry for each partition directory into which an attempt may have written.
	dirs map[string]*draftDir
}

// draftDir lists the files in one directory of a draft that a later attempt can keep.
type draftDir struct {
	topicID string
	files   map[string]storedFile // by File.Name; each has a Source
}

// storedFile is a complete file of a draft.
type storedFile struct {
	File
	shared bool // with the previous backup
}

func (w *work) attemptUntilDone(ctx context.Context, o Options) (CreateResult, error) {
	for attempt := 1; ; attempt++ {
		src, err := openSource(ctx, o, attempt > 1 /* reached */)
		if err != nil {
			return CreateResult{}, err
		}
		c := newCreator(w, o, src)
		err = c.create(ctx)
		src.close()
		switch {
		case err == nil:
			copied, shared := c.meter.totals()
			return CreateResult{Manifest: &c.manifest, Copied: copied, Shared: shared}, nil
		case !isInterrupted(err) || ctx.Err() != nil: // only after an interruption may a new snapshot succeed
			return CreateResult{}, err
		case attempt >= attemptsMax(len(c.snapshot.brokers)):
			return CreateResult{}, fmt.Errorf("the backup was interrupted %d times: %w; "+
				"run it again when the cluster is stable", attempt, err)
		case o.OnRestart != nil:
			o.OnRestart(err)
		}
	}
}

// openSource opens the stopped broker in o.From, or else the running cluster. reached reports that
// the cluster has responded before, so that a failed request is worth repeating.
func openSource(ctx context.Context, o Options, reached bool) (source, error) {
	if len(o.From) == 0 {
		return openRunning(ctx, o, reached)
	}
	dirs, err := inspectDirs(o.Env.FS, o.From)
	if err != nil {
		return nil, err
	}
	if stopped, err := openStopped(o.Env, dirs); !errors.Is(err, errRunning) {
		return stopped, err
	}
	if o.Transport == nil {
		return nil, fmt.Errorf("a broker is running on %s, but no connection to it is configured", dirs.metadataDir)
	}
	running, err := openRunning(ctx, o, reached)
	if err != nil {
		return nil, fmt.Errorf("a broker is running on %s; stop it, or give its address: %w", dirs.metadataDir, err)
	}
	got := running.state.clusterID
	want := dirs.identity.ClusterID
	if got != want {
		running.close()
		return nil, fmt.Errorf("the queried broker belongs to cluster %s, but %s belongs to cluster %s",
			got, dirs.metadataDir, want)
	}
	return running, nil
}

// creator holds the state of one attempt to create a backup.
type creator struct {
	*work
	opt        Options
	src        source   // a running cluster or a stopped broker
	snapshot   snapshot // the metadata and the offsets that the backup must contain
	manifest   Manifest
	previousID string
	reuse      map[string]File // the previous backup's files with a Source, by topic ID and name
	meter      *meter
	codecs     record.Codecs
	// Each file in progress holds a slot of one of these, so that the limits apply to all logs together.
	reuses, transfers slots

	mu struct {
		sync.Mutex
		deleted map[ident.TopicID]bool // the topics of the snapshot that are known to be deleted
	}
}

// The limits of parallel work. A reuse only waits for the repository, while a transfer has buffers
// of a few MiB and loads a broker.
const (
	parallelLogs      = 16
	parallelReuses    = 32
	parallelTransfers = 8
)

// slots limits how many goroutines do some work at once.
type slots chan struct{}

func (s slots) acquire() { s <- struct{}{} }
func (s slots) release() { <-s }

func newCreator(w *work, o Options, src source) *creator {
	c := &creator{
		work:      w,
		opt:       o,
		src:       src,
		snapshot:  *src.snapshot(),
		reuse:     make(map[string]File),
		meter:     newMeter(o, len(src.snapshot().logs)),
		reuses:    make(slots, parallelReuses),
		transfers: make(slots, parallelTransfers),
	}
	c.mu.deleted = make(map[ident.TopicID]bool)
	return c
}

func (c *creator) create(ctx context.Context) error {
	ids, err := List(ctx, c.opt.Repo)
	if err != nil {
		return err
	}
	if err := c.beginDraft(ctx, ids); err != nil {
		return err
	}
	c.loadPreviousBackup(ctx, ids)
	if err := c.copyPartitions(ctx); err != nil {
		return err
	}
	if err := c.removeUnlistedDirs(ctx); err != nil {
		return err
	}
	im := c.snapshot.image.WithoutDeletedTopics() // the backup does not have their logs
	c.manifest.Metadata, err = writeFile(ctx, c.draft, recordsName, cluster.EncodeRecords(im.Records()))
	if err != nil {
		return err
	}
	return c.draft.commit(ctx, &c.manifest)
}

// beginDraft starts the manifest. In the first attempt it also starts the draft, with an ID that is
// based on the current time and sorts after the existing ids.
func (c *creator) beginDraft(ctx context.Context, ids []string) (err error) {
	now := c.opt.Env.Clock.Now().UTC()
	id := now.Format(idLayout)
	// The new ID must sort last even if the clock has gone back, or has not advanced by a second. A
	// backup that an operator has renamed does not matter, because List puts those first.
	if n := len(ids); n > 0 && isTimestampID(ids[n-1]) && ids[n-1] >= id {
		id = nextID(ids[n-1])
	}
	c.manifest = Manifest{
		Magic:       manifestMagic,
		Version:     manifestVersion,
		CreatedMs:   now.UnixMilli(),
		Partitions:  []Partition{},
		Missing:     []Missing{},
		ClusterID:   c.snapshot.clusterID,
		Brokers:     c.snapshot.brokers,
		MetadataEnd: c.snapshot.image.Offset() + 1,
	}
	c.manifest.StoppedMember = c.snapshot.member // nil unless the source is one stopped node of several
	if c.draft == nil {
		c.draft, c.id, err = c.opt.Repo.begin(ctx, id)
	}
	c.manifest.ID = c.id
	return err
}

// removeUnlistedDirs removes the files of the partitions that are missing, or whose topics were
// deleted during the backup.
func (c *creator) removeUnlistedDirs(ctx context.Context) error {
	for _, p := range c.manifest.Partitions {
		delete(c.dirs, p.topicPartition().String())
	}
	for dir := range c.dirs {
		if err := c.draft.removeDir(ctx, dir); err != nil {
			return err
		}
	}
	return nil
}

// loadPreviousBackup finds the latest backup of the same cluster, whose files can be reused.
func (c *creator) loadPreviousBackup(ctx context.Context, ids []string) {
	for _, id := range slices.Backward(ids) {
		m, err := ReadManifest(ctx, c.opt.Repo, id)
		if err != nil || m.ClusterID != c.manifest.ClusterID {
			continue // unusable here; Verify reports corrupt backups
		}
		c.previousID = id
		for _, p := range m.Partitions {
			for _, f := range p.Files {
				if f.Source != nil {
					c.reuse[p.TopicID+" "+f.Name] = f
				}
			}
		}
		return
	}
}

// copyPartitions copies every partition in the snapshot. The compacted ones come first, because
// their compaction is suspended until they are copied.
func (c *creator) copyPartitions(ctx context.Context) error {
	for _, compacted := range []bool{true, false} {
		logs := slices.DeleteFunc(slices.Clone(c.snapshot.logs), func(l sourceLog) bool {
			return l.Compacted != compacted
		})
		if err := c.addPartitions(ctx, logs); err != nil {
			return err
		}
	}
	slices.SortFunc(c.manifest.Partitions, func(a, b Partition) int {
		return cmp.Or(strings.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	if len(c.manifest.Missing) == 0 {
		return nil
	}
	return c.dropDeletedTopics(ctx)
}

// addPartitions copies logs in parallel, and adds each to the manifest or lists it as missing. It
// returns an error if the backup cannot continue.
func (c *creator) addPartitions(ctx context.Context, logs []sourceLog) error {
	for _, l := range logs {
		if c.dirs[l.name.String()] == nil {
			c.dirs[l.name.String()] = new(draftDir)
		}
	}
	copies := make([]Partition, len(logs))
	failures := make([]error, len(logs))
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	err := c.opt.Env.Parallel("backup log", len(logs), parallelLogs, func(i int) error {
		copies[i], failures[i] = c.copyPartition(ctx, logs[i])
		if err := c.checkCanContinue(ctx, logs[i], failures[i]); err != nil {
			if !isInterrupted(err) { // after an interruption, the next attempt keeps the other logs' files
				cancel(err)
			}
			return err
		}
		c.src.release(ctx, logs[i], copies[i].Corruption)
		c.meter.addPartition()
		return nil
	})
	if err != nil {
		return err
	}
	for i, l := range logs {
		if failures[i] == nil {
			c.manifest.Partitions = append(c.manifest.Partitions, copies[i])
			continue
		}
		c.manifest.Missing = append(c.manifest.Missing, Missing{
			Topic:     l.name.Topic,
			Partition: l.name.Partition,
			TopicID:   l.ID.Topic.String(),
			Reason:    failures[i].Error(),
		})
	}
	return nil
}

// checkCanContinue returns an error if the result of the copy of l ends the attempt.
func (c *creator) checkCanContinue(ctx context.Context, l sourceLog, result error) error {
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.As(result, new(*fatalError)): // for example, the repository cannot be written
		return result
	case isInterrupted(result) && !c.isDeleted(ctx, l.ID.Topic):
		return fmt.Errorf("copy partition %v: %w", l.name, result)
	}
	return nil
}

// isDeleted reports whether the source confirms that a topic has been deleted since the snapshot.
func (c *creator) isDeleted(ctx context.Context, topic ident.TopicID) bool {
	c.mu.Lock()
	isKnown := c.mu.deleted[topic]
	c.mu.Unlock()
	if isKnown {
		return true
	}
	current, err := c.src.currentMetadata(ctx)
	if err != nil || current.TopicByID(topic) != nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.deleted[topic] = true
	return true
}

// dropDeletedTopics removes the topics that were deleted since the snapshot from the backup, so that
// they are not reported as missing. It keeps those that it has copied completely.
func (c *creator) dropDeletedTopics(ctx context.Context) error {
	current, err := c.src.currentMetadata(ctx)
	if err != nil {
		return err
	}
	gone := make(map[string]bool)  // by topic ID
	copied := make(map[string]int) // the number of copied partitions, by topic ID
	for _, p := range c.manifest.Partitions {
		copied[p.TopicID]++
	}
	for topic := range c.snapshot.image.Topics() {
		if current.TopicByID(topic.ID) != nil || copied[topic.ID.String()] == len(topic.Partitions) {
			continue
		}
		im := c.snapshot.image
		removal := []staterecord.Record{&staterecord.RemoveTopic{TopicID: topic.ID}}
		// The image keeps its offset, because it lacks the other changes since the snapshot.
		c.snapshot.image, _ /* delta */ = im.Apply(im.Offset(), im.Epoch(), removal)
		gone[topic.ID.String()] = true
	}
	c.manifest.Missing = slices.DeleteFunc(c.manifest.Missing, func(m Missing) bool { return gone[m.TopicID] })
	c.manifest.Partitions = slices.DeleteFunc(c.manifest.Partitions, func(p Partition) bool { return gone[p.TopicID] })
	return nil
}
