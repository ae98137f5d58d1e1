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
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// Plan is what an import is going to do, for a person and for Run.
type Plan struct {
	Sources   []Source `json:"sources"`
	ClusterID string   `json:"cluster_id"`
	NodeID    int32    `json:"node_id"`
	// Clean says that Apache Kafka stopped cleanly on every source.
	Clean  bool    `json:"clean"`
	Topics []Topic `json:"topics"`
	// Configs is what is set on brokers and other resources that are no topics.
	Configs        []Resource `json:"configs"`
	NextProducerID int64      `json:"next_producer_id"`
	Skipped        []Skipped  `json:"left_out"`
	Warnings       []string   `json:"warnings"`
	Partitions     int        `json:"partitions"`
	Bytes          int64      `json:"bytes"`

	lockedDirs []*commitlog.Directory
}

// Source is one log directory of Apache Kafka's.
type Source struct {
	Path  string `json:"path"`
	Clean bool   `json:"clean"`
}

// Topic is a topic and whether it comes along.
type Topic struct {
	Name     string `json:"name"`
	ID       string `json:"id"`
	Internal bool   `json:"internal"` // only coordinators write it
	// SkipReason is why the topic does not come along; empty where it does.
	SkipReason string            `json:"left_out,omitempty"`
	Configs    map[string]string `json:"configs"`
	Partitions []Partition       `json:"partitions"`

	id moldau.TopicID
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
	files          []string
	linkable       map[string]bool // those that are sealed, and never change again
	compacted      bool            // once, whatever the topic's cleanup.policy is now
}

// Resource is what is set on something that is no topic.
type Resource struct {
	Name string            `json:"name"`
	Set  map[string]string `json:"set"`

	resource metadata.Resource
}

// NewPlan reads the log directories of a node of Apache Kafka's and makes the plan; it changes nothing. The directories are
// locked until Close, so that Kafka does not start on them meanwhile. Errors: Kafka runs on one of them (env.ErrLocked), they
// are not all of one node, or not Apache's, or the metadata is not among them or cannot be read.
func NewPlan(fsys env.FS, paths []string) (p *Plan, err error) {
	p = &Plan{Clean: true, Topics: []Topic{}, Configs: []Resource{}, Skipped: []Skipped{}, Warnings: []string{}}
	defer func() {
		if err != nil {
			err = errors.Join(err, p.Close())
		}
	}()
	metadataDir := ""
	for i, path := range paths {
		if slices.ContainsFunc(paths[:i], func(other string) bool { return filepath.Clean(other) == filepath.Clean(path) }) {
			return p, fmt.Errorf("%s is named twice", path)
		}
		d, err := p.lockSource(fsys, path)
		if err != nil {
			return p, err
		}
		if _, err := fsys.Stat(filepath.Join(d.Path(), apacheMetadata)); err == nil {
			metadataDir = filepath.Join(d.Path(), apacheMetadata)
		}
	}
	if metadataDir == "" {
		return p, fmt.Errorf("none of %s has the directory %s: name the directory of metadata.log.dir too", strings.Join(paths, ", "), apacheMetadata)
	}
	c, err := readCluster(fsys, metadataDir, p.Clean)
	if err != nil {
		return p, fmt.Errorf("read the metadata of Apache Kafka: %w", err)
	}
	logs, err := readSourceLogs(fsys, p.lockedDirs)
	if err != nil {
		return p, err
	}
	return p, p.build(fsys, c, logs)
}

// lockSource inspects and locks one source.
func (p *Plan) lockSource(fsys env.FS, path string) (*commitlog.Directory, error) {
	d, err := commitlog.Inspect(fsys, path)
	if err != nil {
		return nil, err
	}
	id, _ := d.Identity()
	if !id.Apache {
		return nil, fmt.Errorf("%s is a directory of Moldau's own: start it with 'moldau serve --set log.dirs=%s'", path, path)
	}
	if len(p.lockedDirs) == 0 {
		p.ClusterID, p.NodeID = id.ClusterID, int32(id.NodeID)
	}
	if id.ClusterID != p.ClusterID || int32(id.NodeID) != p.NodeID {
		return nil, fmt.Errorf("%s is of node %d of cluster %s, and %s of node %d of cluster %s: an import takes the directories of one node",
			p.lockedDirs[0].Path(), p.NodeID, p.ClusterID, path, id.NodeID, id.ClusterID)
	}
	if err := d.AcquireLock(); errors.Is(err, env.ErrLocked) {
		return nil, fmt.Errorf("a broker of Apache Kafka runs on %s: stop it first: %w", path, err)
	} else if err != nil {
		return nil, err
	}
	p.lockedDirs = append(p.lockedDirs, d)
	clean, err := d.HasCleanMarker()
	p.Sources = append(p.Sources, Source{path, clean})
	p.Clean = p.Clean && clean
	return d, err
}

// Close gives the locks of the sources back.
func (p *Plan) Close() error {
	var err error
	for _, d := range p.lockedDirs {
		err = errors.Join(err, d.Close())
	}
	p.lockedDirs = nil
	return err
}

// sourceLogs is what stands in the sources.
type sourceLogs struct {
	found       map[moldau.TopicPartition]commitlog.PartitionDir
	checkpoints map[commitlog.Checkpoint]map[moldau.TopicPartition]moldau.Offset
}

func readSourceLogs(fsys env.FS, dirs []*commitlog.Directory) (sourceLogs, error) {
	s := sourceLogs{
		found:       make(map[moldau.TopicPartition]commitlog.PartitionDir),
		checkpoints: make(map[commitlog.Checkpoint]map[moldau.TopicPartition]moldau.Offset),
	}
	for _, d := range dirs { // all before their checkpoints
		parts, err := d.Partitions()
		if err != nil {
			return s, err
		}
		for _, found := range parts {
			if found.Partition.Topic == moldau.MetadataTopic {
				continue
			}
			if other, ok := s.found[found.Partition]; ok {
				return s, fmt.Errorf("partition %v is in %s and in %s: remove the one that is not in use", found.Partition, other.Dir, found.Dir)
			}
			s.found[found.Partition] = found
		}
	}
	for _, d := range dirs {
		for _, kind := range [...]commitlog.Checkpoint{commitlog.RecoveryPoints, commitlog.HighWatermarks, commitlog.LogStarts, commitlog.FirstDirty} {
			offsets, err := readCheckpoint(fsys, d, kind)
			if err != nil {
				return s, err
			}
			if s.checkpoints[kind] == nil {
				s.checkpoints[kind] = make(map[moldau.TopicPartition]moldau.Offset)
			}
			for tp, o := range offsets { // of a partition that was moved to another directory the one that it left may tell too
				if found, ok := s.found[tp]; ok && filepath.Dir(found.Dir) == filepath.Clean(d.Path()) {
					s.checkpoints[kind][tp] = o
				}
			}
		}
	}
	return s, nil
}

// readCheckpoint takes a file of no bytes for a checkpoint of nothing: Apache Kafka makes its checkpoints so when it first starts, and
// a kill may leave one at that. In a directory of ours it would be damage.
func readCheckpoint(fsys env.FS, d *commitlog.Directory, c commitlog.Checkpoint) (map[moldau.TopicPartition]moldau.Offset, error) {
	if info, err := fsys.Stat(filepath.Join(d.Path(), string(c))); err == nil && info.Size() == 0 {
		return nil, nil
	}
	return d.ReadCheckpoint(c)
}

// build makes the plan out of what was read.
func (p *Plan) build(fsys env.FS, c *cluster, s sourceLogs) error {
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
	for _, kind := range [...]schema.ResourceType{schema.BrokerResource, schema.ClientMetricsResource, schema.GroupResource} {
		for r := range c.image.Resources(kind) {
			supported, skipped := c.splitConfigs(r)
			p.Skipped = append(p.Skipped, skipped...)
			if len(supported) > 0 {
				p.Configs = append(p.Configs, Resource{resourceName(r), supported, r})
			}
		}
	}
	p.Skipped = append(p.Skipped, s.strays(c)...)
	p.Skipped = append(p.Skipped, c.unsupportedMetadata()...)
	p.addWarnings(c)
	return nil
}

// strays lists the partitions on the shelf that the metadata does not know.
func (s sourceLogs) strays(c *cluster) (list []Skipped) {
	for tp, found := range s.found {
		t := c.image.Topic(tp.Topic)
		if t != nil && int(tp.Partition) < len(t.Partitions) && found.Err == nil && (found.TopicID == t.ID || found.TopicID.IsZero()) {
			continue
		}
		list = append(list, Skipped{"directory", found.Dir, strayReason(found, t)})
	}
	slices.SortFunc(list, func(a, b Skipped) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// addWarnings tells what a person has to know before the import, beside what is left out.
func (p *Plan) addWarnings(c *cluster) {
	warnf := func(format string, args ...any) { p.Warnings = append(p.Warnings, fmt.Sprintf(format, args...)) }
	warnf("the file server.properties of Apache Kafka is not in its log directories: start with --config and a copy of it. " +
		"Topics without a retention of their own follow the broker's, which is 7 days where nothing is set")
	if !p.Clean {
		warnf("Apache Kafka was not stopped cleanly: logs are recovered, as after a crash of the broker")
	}
	if c.torn {
		warnf("the metadata log ended in a write that was not finished; it was not acknowledged")
	}
	if c.voters != 1 {
		warnf("the metadata is of a quorum of %s: the last changes before the stop may not have been committed", describeVoters(c.voters))
	}
	if len(c.brokers) > 1 {
		warnf("the cluster had %d brokers and the target is one: each partition has one replica there", len(c.brokers))
	}
	for _, t := range p.Topics {
		if t.Name == moldau.ShareTopic && t.SkipReason == "" {
			warnf("the internal topic %s comes along as it is; this version has no coordinator that reads it", t.Name)
		}
	}
}

func describeVoters(n int) string {
	if n == 0 {
		return "an unknown number of voters"
	}
	return fmt.Sprintf("%d voters", n)
}

// planTopic looks at one topic: it comes along if all of its partitions can.
func (p *Plan) planTopic(fsys env.FS, c *cluster, t *metadata.Topic, s sourceLogs) (Topic, error) {
	topic := Topic{Name: t.Name, ID: t.ID.String(), Internal: moldau.IsInternalTopic(t.Name), Partitions: []Partition{}, id: t.ID}
	var skipped []Skipped
	topic.Configs, skipped = c.splitConfigs(metadata.Resource{Type: schema.TopicResource, Name: t.Name})
	p.Skipped = append(p.Skipped, skipped...)
	node := moldau.BrokerID(p.NodeID)
	for i, reg := range t.Partitions {
		tp := moldau.TopicPartition{Topic: t.Name, Partition: int32(i)}
		if reason := partitionSkipReason(reg, node, tp, t.ID, s); reason != "" {
			topic.SkipReason = reason
			return topic, nil
		}
		part, err := s.planPartition(fsys, tp, p.Clean)
		if err != nil {
			return topic, fmt.Errorf("look at %s: %w", s.found[tp].Dir, err)
		}
		magic, err := part.magic(fsys)
		if err != nil {
			return topic, fmt.Errorf("look at %s: %w", s.found[tp].Dir, err)
		}
		if magic < 2 {
			topic.SkipReason = fmt.Sprintf("partition %d has records in message format v%d, from before Apache Kafka 0.11: "+
				"copy the topic with a client, or wait until its retention has deleted them", i, magic)
			return topic, nil
		}
		part.LeaderEpoch, part.partitionEpoch = int32(reg.LeaderEpoch), reg.PartitionEpoch
		topic.Partitions = append(topic.Partitions, part)
	}
	return topic, nil
}

// partitionSkipReason is why a partition cannot be taken from here, or "".
func partitionSkipReason(reg *metadata.Partition, node moldau.BrokerID, tp moldau.TopicPartition, id moldau.TopicID, s sourceLogs) string {
	found, ok := s.found[tp]
	switch {
	case !reg.HasReplica(node):
		return fmt.Sprintf("partition %d is on the brokers %v and not on %d", tp.Partition, reg.Replicas, node)
	case !hasAllCommitted(reg, node):
		return fmt.Sprintf("the replica of partition %d on broker %d was not in sync (those in sync: %v)", tp.Partition, node, reg.ISR)
	case !ok:
		return fmt.Sprintf("partition %d has no directory here; name all of log.dirs", tp.Partition)
	case found.Err != nil:
		return fmt.Sprintf("partition %d: %v", tp.Partition, found.Err)
	case found.TopicID != id && !found.TopicID.IsZero():
		return fmt.Sprintf("%s is of topic id %v", found.Dir, found.TopicID)
	}
	return ""
}

// hasAllCommitted reports whether the replica on node has all that was committed: it is in sync, or left the set when it stopped
// (KIP-966 keeps it as an eligible leader then), or there is no other that could have more.
func hasAllCommitted(reg *metadata.Partition, node moldau.BrokerID) bool {
	return slices.Contains(reg.ISR, node) || slices.Contains(reg.ReassignmentAndELR().ELR, node) || len(reg.Replicas) == 1
}

// planPartition lists the files of a log that an import takes. Those of a replacement that was under way come along where the
// stop was not clean: opening the log finishes it, as Apache's start would.
func (s sourceLogs) planPartition(fsys env.FS, tp moldau.TopicPartition, clean bool) (Partition, error) {
	dir := s.found[tp].Dir
	p := Partition{
		Partition: tp.Partition, Directory: dir, linkable: make(map[string]bool),
		RecoveryPoint: int64(s.checkpoints[commitlog.RecoveryPoints][tp]),
		HighWatermark: int64(s.checkpoints[commitlog.HighWatermarks][tp]),
		LogStart:      int64(s.checkpoints[commitlog.LogStarts][tp]),
	}
	_, p.compacted = s.checkpoints[commitlog.FirstDirty][tp]
	files, err := commitlog.LogFiles(fsys, dir)
	if err != nil {
		return p, err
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

// magic is the message format that a log begins with, 2 where that cannot be told. Formats only went up, so that no older one follows.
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
		n, err := f.ReadAt(head, 0) // the magic is at the same place in all of them
		if err = errors.Join(err, f.Close()); err != nil && !errors.Is(err, io.EOF) {
			return 0, err
		}
		if n > 0 {
			if magic := head.Magic(); (magic == 0 || magic == 1) && head.Size() > record.Overhead { // and no zeros that a crash has left
				return magic, nil
			}
			break
		}
	}
	return 2, nil
}

// activeAndEmpty finds the active segment, which is appended to, and those before it that are empty: Apache's cleaner leaves
// such behind, and they tell nothing.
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

// unfinishedSwaps lists the .swap files of a log. Beside a file that is still being written (.cleaned) they are one half of
// a segment that was split in two, and the segment is still there.
func unfinishedSwaps(fsys env.FS, dir string) (names []string, err error) {
	entries, err := fsys.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		switch filepath.Ext(e.Name()) {
		case ".cleaned":
			return nil, nil
		case ".swap":
			names = append(names, e.Name())
		}
	}
	return names, nil
}
