// Package backup copies the data of a cluster into a repository, verifies backups, and restores them
// to the log directories of a new cluster.
//
// A backup copies segment files from a source. A running cluster, of one broker or many, serves them
// over the network, up to end offsets that split no transaction; see takeSnapshot. The directories
// of a stopped broker are read directly.
//
// A Repository is a directory or a bucket. Backups are incremental: a sealed segment that the
// previous backup already holds is hard-linked, or copied within the bucket, instead of being read
// again. The manifest, which lists every file with its SHA-256, is written last.
//
// A backup that loses a broker starts again with a new snapshot, and keeps the sealed segments that
// it has copied if the leaders still have the same files.
//
// A restore creates one node at a time; see Layout. See docs/adr/0008-online-backup.md and
// docs/adr/0039-cluster-backup.md for the rationale.
package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/control/cluster"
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
	// copied.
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
	w := &work{sealed: make(map[string]sealedSegments)}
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
	// sealed has an entry for each partition directory into which an attempt may have written.
	sealed map[string]sealedSegments
}

// sealedSegments lists the complete copies of sealed segments in one directory of a draft.
type sealedSegments struct {
	topicID string
	files   map[string]sealedFile // by File.Name
}

type sealedFile struct {
	File
	shared bool // with the previous backup
}

func (w *work) attemptUntilDone(ctx context.Context, o Options) (CreateResult, error) {
	for attempt := 1; ; attempt++ {
		src, err := openSource(ctx, o, attempt > 1 /* reached */)
		if err != nil {
			return CreateResult{}, err
		}
		c := &creator{work: w, opt: o, src: src, snapshot: *src.snapshot(), reuse: make(map[string]File)}
		err = c.create(ctx)
		src.close()
		switch {
		case err == nil:
			return CreateResult{Manifest: &c.manifest, Copied: c.copied + c.copiedBefore, Shared: c.shared}, nil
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
	if stopped, err := openStopped(dirs); !errors.Is(err, errRunning) {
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
	reuse      map[string]File // the previous backup's sealed segments, by topic ID and name

	started           time.Time
	copied, shared    int64 // bytes read from the source; bytes reused from the previous backup
	copiedBefore      int64 // bytes kept from earlier attempts
	done, reportedMiB int   // partitions finished; MiB copied at the last progress report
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
	c.manifest.Metadata, err = writeFile(ctx, c.draft, recordsName, cluster.EncodeRecords(c.snapshot.image.Records()))
	if err != nil {
		return err
	}
	return c.draft.commit(ctx, &c.manifest)
}

// beginDraft starts the manifest. In the first attempt it also starts the draft, with an ID that is
// based on the current time and sorts after the existing ids.
func (c *creator) beginDraft(ctx context.Context, ids []string) (err error) {
	now := c.opt.Env.Clock.Now().UTC()
	c.started = now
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
		NodeID:      c.snapshot.brokers[0], // from the format for single brokers; Brokers replaces it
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

// removeUnlistedDirs removes the files of the partitions whose topics were deleted during the backup.
func (c *creator) removeUnlistedDirs(ctx context.Context) error {
	for _, p := range c.manifest.Partitions {
		delete(c.sealed, p.topicPartition().String())
	}
	for dir := range c.sealed {
		if err := c.draft.removeDir(ctx, dir, nil /* keep */); err != nil {
			return err
		}
	}
	return nil
}

// loadPreviousBackup finds the latest backup of the same cluster, whose sealed segments can be
// reused.
func (c *creator) loadPreviousBackup(ctx context.Context, ids []string) {
	for _, id := range slices.Backward(ids) {
		m, err := ReadManifest(ctx, c.opt.Repo, id)
		if err != nil || m.ClusterID != c.manifest.ClusterID {
			continue // unusable here; Verify reports corrupt backups
		}
		c.previousID = id
		for _, p := range m.Partitions {
			for _, f := range p.Files {
				if f.Source != nil { // only a sealed segment has one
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
		for _, l := range c.snapshot.logs {
			if l.Compacted != compacted {
				continue
			}
			if err := c.addPartition(ctx, l); err != nil {
				return err
			}
			c.done++
			c.reportProgress()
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

// addPartition copies a partition or lists it as missing. It returns an error if the backup cannot
// continue.
func (c *creator) addPartition(ctx context.Context, l sourceLog) error {
	if c.snapshot.image.TopicByID(l.ID.Topic) == nil {
		return nil // the topic was deleted during the backup
	}
	p, err := c.copyPartition(ctx, l)
	var fatal *fatalError
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.As(err, &fatal): // for example, the repository cannot be written
		return err
	case isInterrupted(err):
		// Losing the log is harmless if its topic has been deleted.
		dropErr := c.dropDeletedTopics(ctx) // removes them from c.snapshot.image
		isDeleted := dropErr == nil && c.snapshot.image.TopicByID(l.ID.Topic) == nil
		if !isDeleted {
			return fmt.Errorf("copy partition %v: %w", l.name, err)
		}
		return nil
	}
	c.src.release(ctx, l, p.Corruption) // the log will not be read again
	if err != nil {
		c.manifest.Missing = append(c.manifest.Missing,
			Missing{
				Topic:     l.name.Topic,
				Partition: l.name.Partition,
				TopicID:   l.ID.Topic.String(),
				Reason:    err.Error(),
			})
		delete(c.sealed, l.name.String())
		return c.draft.removeDir(ctx, l.name.String(), nil /* keep */)
	}
	c.manifest.Partitions = append(c.manifest.Partitions, p)
	return nil
}

func (c *creator) reportProgress() {
	if c.opt.Progress != nil {
		c.opt.Progress(c.done, len(c.snapshot.logs), c.copied+c.copiedBefore)
	}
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
