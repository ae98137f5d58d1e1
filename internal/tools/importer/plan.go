package importer

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/logdir"
)

// Plan describes an import. It is shown to the operator and executed by Run.
type Plan struct {
	Sources   []Source `json:"sources"`
	ClusterID string   `json:"cluster_id"`
	NodeID    int32    `json:"node_id"`
	// Clean is true if Apache Kafka shut down cleanly in every source directory.
	Clean  bool    `json:"clean"`
	Topics []Topic `json:"topics"`
	// Configs holds the dynamic configs of brokers and other non-topic resources.
	Configs        []Resource `json:"configs"`
	Security       Security   `json:"security"`
	NextProducerID int64      `json:"next_producer_id"`
	Skipped        []Skipped  `json:"skipped"`
	Warnings       []string   `json:"warnings"`
	Partitions     int        `json:"partitions"`
	Bytes          int64      `json:"bytes"`

	lockedDirs []*logdir.Directory
}

// Source is one Apache Kafka log directory.
type Source struct {
	Path  string `json:"path"`
	Clean bool   `json:"clean"`
}

// Topic is a topic in the source.
type Topic struct {
	Name     string `json:"name"`
	ID       string `json:"id"`
	Internal bool   `json:"internal"` // written only by coordinators
	// SkipReason explains why the topic is not imported. It is empty for an imported topic.
	SkipReason string            `json:"skip_reason,omitempty"`
	Configs    map[string]string `json:"configs"`
	Partitions []Partition       `json:"partitions"`

	id ident.TopicID
}

// Partition is one log of the source.
type Partition struct {
	Partition      int32  `json:"partition"`
	Directory      string `json:"directory"`
	Bytes          int64  `json:"bytes"`
	LeaderEpoch    int32  `json:"leader_epoch"`
	RecoveryPoint  int64  `json:"recovery_point"`
	HighWatermark  int64  `json:"high_watermark"`
	LogStart       int64  `json:"log_start"`
	partitionEpoch int32
	localStart     moldau.Offset // base offset of the first segment
	files          []string
	linkable       map[string]bool // sealed segments, which may be hard-linked
	compacted      bool            // was ever compacted, regardless of the current cleanup.policy
	firstDirty     moldau.Offset   // from the cleaner's checkpoint, or 0
}

// Resource holds the configs of a non-topic resource.
type Resource struct {
	Name string            `json:"name"`
	Set  map[string]string `json:"set"` // with the secrets hidden

	resource metadata.Resource
	values   map[string]string
}

// currentMagic is the version of the record batch format since Kafka 0.11.
const currentMagic = 2

// NewPlan reads the log directories of one Apache Kafka node and plans their import without
// modifying them. The directories stay locked until Close, so that Kafka cannot start on them.
//
// It returns env.ErrLocked if Kafka is running. It also fails if the directories belong to
// different nodes or are not Apache Kafka's, or if the metadata log is missing or unreadable.
func NewPlan(fsys env.FS, paths []string) (p *Plan, err error) {
	p = &Plan{Clean: true, Topics: []Topic{}, Configs: []Resource{}, Skipped: []Skipped{}, Warnings: []string{}}
	defer func() {
		if err != nil {
			err = errors.Join(err, p.Close())
		}
	}()
	metadataDir := ""
	for i, path := range paths {
		isSamePath := func(other string) bool { return filepath.Clean(other) == filepath.Clean(path) }
		if slices.ContainsFunc(paths[:i], isSamePath) {
			return p, fmt.Errorf("%s is specified twice", path)
		}
		d, err := p.lockSource(fsys, path)
		if err != nil {
			return p, err
		}
		found := filepath.Join(d.Path(), apacheMetadata)
		if _, err := fsys.Stat(found); err != nil {
			continue
		}
		if metadataDir != "" {
			return p, fmt.Errorf("the metadata log is in %s and in %s: remove the one that is not in use",
				metadataDir, found)
		}
		metadataDir = found
	}
	if metadataDir == "" {
		return p, fmt.Errorf("none of %s contains %s; also specify the metadata.log.dir directory",
			strings.Join(paths, ", "), apacheMetadata)
	}
	// c is the state that results from replaying the metadata log.
	c, err := readCluster(fsys, metadataDir, ident.BrokerID(p.NodeID), p.Clean)
	if err != nil {
		return p, fmt.Errorf("read the metadata of Apache Kafka: %w", err)
	}
	logs, err := readSourceLogs(fsys, p.lockedDirs)
	if err != nil {
		return p, err
	}
	return p, p.build(fsys, c, logs)
}

// lockSource validates and locks one source directory.
func (p *Plan) lockSource(fsys env.FS, path string) (*logdir.Directory, error) {
	d, err := logdir.Inspect(fsys, path)
	if err != nil {
		return nil, err
	}
	id, _ := d.Identity()
	if !id.Apache {
		return nil, fmt.Errorf("%s is already a Moldau log directory; start it with 'moldau serve --set log.dirs=%s'",
			path, path)
	}
	if len(p.lockedDirs) == 0 {
		p.ClusterID = id.ClusterID
		p.NodeID = int32(id.NodeID)
	}
	if id.ClusterID != p.ClusterID || int32(id.NodeID) != p.NodeID {
		return nil, fmt.Errorf("%s belongs to node %d of cluster %s, but %s belongs to node %d of cluster %s; all "+
			"directories must belong to one node",
			p.lockedDirs[0].Path(), p.NodeID, p.ClusterID, path, id.NodeID, id.ClusterID)
	}
	if err := d.AcquireLock(); errors.Is(err, env.ErrLocked) {
		return nil, fmt.Errorf("cannot import while Apache Kafka is running on %s; stop it first: %w", path, err)
	} else if err != nil {
		return nil, err
	}
	p.lockedDirs = append(p.lockedDirs, d)
	clean, err := d.HasCleanMarker()
	p.Sources = append(p.Sources, Source{path, clean})
	p.Clean = p.Clean && clean
	return d, err
}

// Close unlocks the source directories.
func (p *Plan) Close() error {
	var err error
	for _, d := range p.lockedDirs {
		err = errors.Join(err, d.Close())
	}
	p.lockedDirs = nil
	return err
}

// sourceLogs holds the partition directories and checkpointed offsets found in the sources.
type sourceLogs struct {
	found       map[moldau.TopicPartition]logdir.PartitionDir
	checkpoints map[logdir.Checkpoint]map[moldau.TopicPartition]moldau.Offset
}

func readSourceLogs(fsys env.FS, dirs []*logdir.Directory) (sourceLogs, error) {
	s := sourceLogs{
		found:       make(map[moldau.TopicPartition]logdir.PartitionDir),
		checkpoints: make(map[logdir.Checkpoint]map[moldau.TopicPartition]moldau.Offset),
	}
	for _, d := range dirs { // locate all partitions before reading any checkpoint
		parts, err := d.Partitions()
		if err != nil {
			return s, err
		}
		for _, found := range parts {
			if found.Partition.Topic == ident.MetadataTopic {
				continue
			}
			if other, ok := s.found[found.Partition]; ok {
				return s, fmt.Errorf("partition %v is in %s and in %s: remove the one that is not in use",
					found.Partition, other.Dir, found.Dir)
			}
			s.found[found.Partition] = found
		}
	}
	for _, d := range dirs {
		for _, kind := range [...]logdir.Checkpoint{
			logdir.RecoveryPoints, logdir.HighWatermarks, logdir.LogStarts, logdir.FirstDirty,
		} {
			offsets, err := readCheckpoint(fsys, d, kind)
			if err != nil {
				return s, err
			}
			if s.checkpoints[kind] == nil {
				s.checkpoints[kind] = make(map[moldau.TopicPartition]moldau.Offset)
			}
			for tp, o := range offsets { // skip stale entries of partitions that moved to another directory
				if found, ok := s.found[tp]; ok && filepath.Dir(found.Dir) == filepath.Clean(d.Path()) {
					s.checkpoints[kind][tp] = o
				}
			}
		}
	}
	return s, nil
}

// readCheckpoint treats an empty file as a checkpoint without entries. Apache Kafka creates empty
// checkpoints on its first start, and a crash can leave them so. In a Moldau directory, an empty
// checkpoint is corrupt.
func readCheckpoint(
	fsys env.FS, d *logdir.Directory, c logdir.Checkpoint,
) (map[moldau.TopicPartition]moldau.Offset, error) {
	if info, err := fsys.Stat(filepath.Join(d.Path(), string(c))); err == nil && info.Size() == 0 {
		return nil, nil
	}
	return d.ReadCheckpoint(c)
}

// build fills in the plan from the metadata and the logs.
func (p *Plan) build(fsys env.FS, c *sourceCluster, s sourceLogs) error {
	p.NextProducerID = int64(c.image.NextProducerID())
	for t := range c.image.Topics() {
		topic, err := p.planTopic(fsys, c, t, s)
		if err != nil {
			return err
		}
		p.Topics = append(p.Topics, topic)
		if topic.SkipReason != "" {
			p.Skipped = append(p.Skipped, Skipped{"topic", topic.Name, topic.SkipReason})
			continue
		}
		for _, part := range topic.Partitions {
			p.Partitions++
			p.Bytes += part.Bytes
		}
	}
	for _, kind := range [...]schema.ResourceType{
		schema.BrokerResource, schema.ClientMetricsResource, schema.GroupResource,
	} {
		for r := range c.image.Resources(kind) {
			supported, skipped := c.splitConfigs(r)
			p.Skipped = append(p.Skipped, skipped...)
			if len(supported) > 0 {
				p.Configs = append(p.Configs, Resource{
					Name:     resourceName(r),
					Set:      redactConfigs(r, supported),
					resource: r,
					values:   supported,
				})
			}
		}
	}
	p.Skipped = append(p.Skipped, s.strays(c)...)
	p.Skipped = append(p.Skipped, c.unsupportedMetadata()...)
	p.Security = planSecurity(c.image)
	p.addWarnings(c)
	return nil
}

// strays lists the partition directories that do not match the metadata.
func (s sourceLogs) strays(c *sourceCluster) (list []Skipped) {
	for tp, found := range s.found {
		t := c.image.Topic(tp.Topic)
		isInMetadata := t != nil && int(tp.Partition) < len(t.Partitions)
		isSameTopic := isInMetadata && (found.TopicID == t.ID || found.TopicID.IsZero())
		if isSameTopic && found.Err == nil {
			continue
		}
		list = append(list, Skipped{Kind: "directory", Name: found.Dir, Reason: strayReason(found, t)})
	}
	slices.SortFunc(list, func(a, b Skipped) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// addWarnings records what the operator must know before importing, apart from the skipped items.
func (p *Plan) addWarnings(c *sourceCluster) {
	warnf := func(format string, args ...any) { p.Warnings = append(p.Warnings, fmt.Sprintf(format, args...)) }
	warnf("Apache Kafka's server.properties is not stored in its log directories; start Moldau with " +
		"--config and a copy of it. Topics without their own retention use the broker's, which " +
		"defaults to 7 days")
	if len(p.Security.ACLs) > 0 {
		warnf("the imported ACLs are enforced only if that configuration sets authorizer.class.name")
	}
	if !p.Clean {
		warnf("Apache Kafka was not stopped cleanly: logs are recovered, as after a crash of the broker")
	}
	if c.torn {
		warnf("the metadata log ended in a torn write, which this node never acknowledged")
	}
	if c.tornBelowSnapshot {
		warnf("the metadata log is damaged and has no valid batch beyond its snapshot, which is used instead: "+
			"any changes from offset %d on are missing", c.end)
	}
	if c.voters != 1 { // only a sole voter's log is certain to be committed
		warnf("the metadata comes from a quorum of %s: "+
			"the last changes before the shutdown may be missing or uncommitted", describeVoters(c.voters))
	}
	if len(c.brokers) > 1 {
		warnf("the cluster had %d brokers, but the target is a single broker: each partition will have one replica",
			len(c.brokers))
	}
}

func describeVoters(n int) string {
	if n == 0 {
		return "an unknown number of voters"
	}
	return fmt.Sprintf("%d voters", n)
}

// planTopic plans the import of one topic. The topic is skipped unless all its partitions can be
// imported.
func (p *Plan) planTopic(fsys env.FS, c *sourceCluster, t *metadata.Topic, s sourceLogs) (Topic, error) {
	topic := Topic{
		Name:       t.Name,
		ID:         t.ID.String(),
		Internal:   ident.IsInternalTopic(t.Name),
		Partitions: []Partition{},
		id:         t.ID,
	}
	var skipped []Skipped
	topic.Configs, skipped = c.splitConfigs(metadata.Resource{Type: schema.TopicResource, Name: t.Name})
	p.Skipped = append(p.Skipped, skipped...)
	node := ident.BrokerID(p.NodeID)
	for i, registration := range t.Partitions {
		tp := moldau.TopicPartition{Topic: t.Name, Partition: int32(i)}
		if reason := partitionSkipReason(registration, node, tp, t.ID, s); reason != "" {
			topic.SkipReason = reason
			return topic, nil
		}
		part, err := s.planPartition(fsys, tp, p.Clean)
		if err != nil {
			return topic, fmt.Errorf("inspect %s: %w", s.found[tp].Dir, err)
		}
		magic, err := part.magic(fsys)
		if err != nil {
			return topic, fmt.Errorf("inspect %s: %w", s.found[tp].Dir, err)
		}
		if magic < currentMagic {
			topic.SkipReason = fmt.Sprintf("partition %d has records in message format v%d, "+
				"from before Apache Kafka 0.11: "+
				"copy the topic with a client, or wait until its retention has deleted them", i, magic)
			return topic, nil
		}
		if c.image.Tiered(t.Name) && moldau.Offset(part.LogStart) < part.localStart {
			topic.SkipReason = fmt.Sprintf("the offsets %d to %d of partition %d are only in Apache Kafka's remote "+
				"storage: copy the topic with a client, "+
				"or give them up with kafka-delete-records.sh", part.LogStart, part.localStart-1, i)
			return topic, nil
		}
		part.LeaderEpoch = int32(registration.LeaderEpoch)
		part.partitionEpoch = registration.PartitionEpoch
		topic.Partitions = append(topic.Partitions, part)
	}
	return topic, nil
}

// partitionSkipReason explains why a partition cannot be imported from this node, or returns "".
func partitionSkipReason(
	registration *metadata.Partition,
	node ident.BrokerID,
	tp moldau.TopicPartition,
	id ident.TopicID,
	s sourceLogs,
) string {
	found, ok := s.found[tp]
	switch {
	case !registration.HasReplica(node):
		return fmt.Sprintf("partition %d is on the brokers %v and not on %d", tp.Partition, registration.Replicas, node)
	case !hasAllCommitted(registration, node):
		return fmt.Sprintf("the replica of partition %d on broker %d was not in sync (ISR: %v)",
			tp.Partition, node, registration.ISR)
	case !ok:
		return fmt.Sprintf("partition %d has no directory here; specify all of log.dirs", tp.Partition)
	case found.Err != nil:
		return fmt.Sprintf("partition %d: %v", tp.Partition, found.Err)
	case found.TopicID != id && !found.TopicID.IsZero():
		return fmt.Sprintf("%s has a different topic id, %v", found.Dir, found.TopicID)
	}
	return ""
}

// hasAllCommitted reports whether the replica on node has all committed records. That holds if it
// is in the ISR, is an eligible leader replica because it left the ISR at shutdown (KIP-966), or is
// the only replica.
func hasAllCommitted(registration *metadata.Partition, node ident.BrokerID) bool {
	isEligible := slices.Contains(registration.ReassignmentAndELR().ELR, node)
	return slices.Contains(registration.ISR, node) || isEligible || len(registration.Replicas) == 1
}

// planPartition lists the files to import for one log. After an unclean shutdown it includes the
// files of an interrupted segment swap, which opening the log completes, as Apache Kafka's recovery
// would.
func (s sourceLogs) planPartition(fsys env.FS, tp moldau.TopicPartition, clean bool) (Partition, error) {
	dir := s.found[tp].Dir
	p := Partition{
		Partition:     tp.Partition,
		Directory:     dir,
		linkable:      make(map[string]bool),
		RecoveryPoint: int64(s.checkpoints[logdir.RecoveryPoints][tp]),
		HighWatermark: int64(s.checkpoints[logdir.HighWatermarks][tp]),
		LogStart:      int64(s.checkpoints[logdir.LogStarts][tp]),
	}
	// The cleaner's checkpoint has an entry for each log that it has compacted.
	p.firstDirty, p.compacted = s.checkpoints[logdir.FirstDirty][tp]
	files, err := commitlog.LogFiles(fsys, dir)
	if err != nil {
		return p, err
	}
	if i := slices.IndexFunc(files, func(f commitlog.LogFile) bool { return f.Ext == commitlog.SegmentExt }); i >= 0 {
		p.localStart = files[i].Base
	}
	active, empty := activeAndEmpty(files)
	for _, f := range files {
		if empty[f.Base] && f.Ext != commitlog.SnapshotExt {
			continue
		}
		p.files = append(p.files, f.Name)
		p.Bytes += f.Info.Size()
		p.linkable[f.Name] = f.Ext == commitlog.SegmentExt && f.Base != active
	}
	for _, name := range [...]string{commitlog.EpochsName, commitlog.TopicIDName} {
		if _, err := fsys.Stat(filepath.Join(dir, name)); err == nil {
			p.files = append(p.files, name)
		} else if !errors.Is(err, fs.ErrNotExist) {
			return p, err
		}
	}
	if clean {
		return p, nil
	}
	swaps, err := unfinishedSwaps(fsys, dir)
	p.files = append(p.files, swaps...)
	return p, err
}

// magic returns the message format version of the log's first batch, or 2 if it is unknown. The
// format was only ever upgraded, so no later batch is older.
func (p *Partition) magic(fsys env.FS) (int8, error) {
	for _, name := range p.files {
		if filepath.Ext(name) != commitlog.SegmentExt {
			continue
		}
		f, err := fsys.OpenRead(filepath.Join(p.Directory, name))
		if err != nil {
			return 0, err
		}
		head := make(record.Batch, record.HeaderLen)
		n, err := f.ReadAt(head, 0) // the magic byte has the same position in all formats
		err = errors.Join(err, f.Close())
		if err != nil && !errors.Is(err, io.EOF) {
			return 0, err
		}
		if n > 0 {
			magic := head.Magic()
			// The size check rules out zeros left by a crash, whose length field is 0.
			if (magic == 0 || magic == 1) && head.Size() > record.Overhead {
				return magic, nil
			}
			break
		}
	}
	return currentMagic, nil
}

// activeAndEmpty returns the base offsets of the active segment and of the empty sealed segments.
// Apache Kafka's log cleaner can leave empty segments, which need not be imported.
func activeAndEmpty(files []commitlog.LogFile) (active moldau.Offset, empty map[moldau.Offset]bool) {
	empty = make(map[moldau.Offset]bool)
	for _, f := range files {
		if f.Ext == commitlog.SegmentExt {
			active = f.Base
			empty[f.Base] = f.Info.Size() == 0
		}
	}
	empty[active] = false
	return active, empty
}

// unfinishedSwaps lists the .swap files of a log that Apache Kafka's recovery would complete. Those
// from the lowest offset of a .cleaned file on are part of an incomplete segment split, whose
// original segment still exists (KAFKA-6264).
func unfinishedSwaps(fsys env.FS, dir string) (names []string, err error) {
	entries, err := fsys.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	for _, e := range entries { // sorted by name, and so by base offset
		switch filepath.Ext(e.Name()) {
		case ".cleaned":
			base, _, _ := strings.Cut(e.Name(), ".")
			return slices.DeleteFunc(names, func(name string) bool { return strings.HasPrefix(name, base) }), nil
		case ".swap":
			names = append(names, e.Name())
		}
	}
	return names, nil
}
