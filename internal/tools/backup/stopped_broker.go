package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/formation"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/control/cluster"
	"github.com/moldau/moldau/internal/node/replication/backupsession"
	"github.com/moldau/moldau/internal/proto/backupctl"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/logdir"
)

// brokerDirs is the log directories of one broker.
type brokerDirs struct {
	fsys        env.FS
	dirs        []*logdir.Directory
	metadataDir string // the directory that holds the metadata log
	identity    logdir.Identity
}

// inspectDirs checks that paths are the directories of one broker.
func inspectDirs(fsys env.FS, paths []string) (b brokerDirs, err error) {
	b.fsys = fsys
	for _, path := range paths {
		hasMetadata := cluster.HasMetadata(fsys, path)
		if hasMetadata {
			b.metadataDir = path
		}
		_, err := fsys.Stat(filepath.Join(path, "meta.properties"))
		if hasMetadata && errors.Is(err, fs.ErrNotExist) { // a metadata.log.dir that is not in log.dirs
			continue
		}
		d, err := logdir.Inspect(fsys, path)
		if err != nil {
			return b, err
		}
		id, _ := d.Identity()
		if len(b.dirs) == 0 {
			b.identity = id
		}
		switch {
		case id.Apache:
			return b, fmt.Errorf("%s: %w", path, logdir.ErrApache)
		case id.ClusterID != b.identity.ClusterID || id.NodeID != b.identity.NodeID:
			return b, fmt.Errorf("%s belongs to node %d of cluster %s, but %s does not; "+
				"all directories must belong to one broker",
				b.dirs[0].Path(), b.identity.NodeID, b.identity.ClusterID, path)
		}
		b.dirs = append(b.dirs, d)
	}
	if b.metadataDir == "" {
		return b, fmt.Errorf("none of %s contains the metadata log; also specify the metadata.log.dir directory",
			strings.Join(paths, ", "))
	}
	if len(b.dirs) == 0 {
		return b, fmt.Errorf("none of %s is a readable log directory; also specify the directories of log.dirs",
			strings.Join(paths, ", "))
	}
	return b, nil
}

// errRunning means that a broker has locked its directories.
var errRunning = errors.New("the broker is running")

// stoppedBroker is a source that reads the directories of one broker, which it has locked.
type stoppedBroker struct {
	brokerDirs
	locked        []*logdir.Directory
	state         snapshot
	partitionDirs map[moldau.TopicPartition]string
	// These offsets are from the checkpoint files.
	starts, recoveryPoints, firstDirty map[moldau.TopicPartition]moldau.Offset
}

// openStopped locks the directories and reads their metadata. It returns errRunning if a broker
// holds them.
func openStopped(e env.Env, dirs brokerDirs) (*stoppedBroker, error) {
	s := &stoppedBroker{brokerDirs: dirs}
	if err := s.open(e); err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

func (s *stoppedBroker) open(e env.Env) error {
	for i, d := range s.dirs {
		err := d.AcquireLock()
		if errors.Is(err, env.ErrLocked) && i == 0 { // a running broker would hold the first lock too
			return errRunning
		}
		if err != nil {
			return err
		}
		s.locked = append(s.locked, d)
		if err := logdir.CheckReplayed(e, d.Path()); err != nil {
			return err
		}
	}
	local, err := cluster.ReadMetadata(s.fsys, s.metadataDir)
	if err != nil {
		return err
	}
	im := local.Image
	self := s.identity.NodeID
	// The survivor compares this node's logs with its metadata. Its gaps are the partitions that
	// are absent here or out of sync, and the logs that the metadata does not know.
	survivor, err := cluster.ReadSurvivor(self, im, s.dirs)
	if err != nil {
		return err
	}
	s.state = snapshot{clusterID: s.identity.ClusterID, brokers: brokerIDs(im, self), image: im}
	if err := s.locatePartitions(); err != nil {
		return err
	}
	gaps := survivor.Gaps()
	if !slices.Equal(s.state.brokers, []int32{int32(self)}) {
		s.state.member = newStoppedMember(self, local.ChangedAt, gaps)
	}
	absent := make(map[moldau.TopicPartition]bool)
	for _, tp := range gaps.Absent {
		absent[tp] = true
	}
	for topic := range im.Topics() {
		for i, p := range topic.Partitions {
			tp := moldau.TopicPartition{Topic: topic.Name, Partition: int32(i)}
			id := backupctl.LogID{Topic: topic.ID, Partition: tp.Partition}
			log := backupctl.Log{
				ID:         id,
				Start:      s.starts[tp],
				End:        math.MaxInt64, // copy all batches
				FirstDirty: s.firstDirty[tp],
			}
			if dir := s.partitionDirs[tp]; dir != "" {
				log.Tombstones = new(commitlog.ReadRemovedTombstones(e.FS, dir, log.FirstDirty))
			}
			if absent[tp] {
				log.Error = fmt.Sprintf("these directories of node %d have no replica; the brokers %v had one",
					self, p.Replicas)
			}
			s.state.logs = append(s.state.logs, sourceLog{Log: log, name: tp, broker: self})
		}
	}
	return nil
}

// brokerIDs returns the registered brokers in ascending order, or self if there are none yet.
func brokerIDs(im *metadata.Image, self ident.BrokerID) (ids []int32) {
	for b := range im.Brokers() {
		ids = append(ids, int32(b.ID))
	}
	if ids == nil {
		return []int32{int32(self)}
	}
	return ids
}

func newStoppedMember(id ident.BrokerID, changedAt time.Time, gaps formation.Gaps) *StoppedMember {
	return &StoppedMember{
		NodeID:            int32(id),
		MetadataChangedMs: changedAt.UnixMilli(),
		OutOfSync:         formation.Names(gaps.OutOfSync),
		Unknown:           formation.Names(gaps.Unknown),
	}
}

// locatePartitions finds the directory of each partition and reads the checkpoint files.
func (s *stoppedBroker) locatePartitions() error {
	s.partitionDirs = make(map[moldau.TopicPartition]string)
	s.starts = make(map[moldau.TopicPartition]moldau.Offset)
	s.recoveryPoints = make(map[moldau.TopicPartition]moldau.Offset)
	s.firstDirty = make(map[moldau.TopicPartition]moldau.Offset)
	for _, d := range s.dirs {
		parts, err := d.Partitions()
		if err != nil {
			return err
		}
		for _, p := range parts {
			topic := s.state.image.Topic(p.Partition.Topic)
			// A directory without a topic ID is used only until one with the topic's ID is found.
			isFallback := p.TopicID.IsZero() && s.partitionDirs[p.Partition] == ""
			if topic != nil && (p.TopicID == topic.ID || isFallback) {
				s.partitionDirs[p.Partition] = p.Dir
			}
		}
	}
	for _, d := range s.dirs {
		if err := s.mergeCheckpoint(s.starts, d, logdir.LogStarts); err != nil {
			return err
		}
		if err := s.mergeCheckpoint(s.recoveryPoints, d, logdir.RecoveryPoints); err != nil {
			return err
		}
		// Without this checkpoint, a restore only lists more transactions as open.
		_ = s.mergeCheckpoint(s.firstDirty, d, logdir.FirstDirty)
	}
	return nil
}

// mergeCheckpoint raises each entry of offsets to its value in checkpoint c of d. It skips the
// partitions that are in another log directory, whose entries may be those of a deleted topic of
// the same name.
func (s *stoppedBroker) mergeCheckpoint(
	offsets map[moldau.TopicPartition]moldau.Offset, d *logdir.Directory, c logdir.Checkpoint,
) error {
	saved, err := d.ReadCheckpoint(c)
	if err != nil {
		return err
	}
	for tp, o := range saved {
		dir, isFound := s.partitionDirs[tp]
		if isFound && filepath.Dir(dir) != filepath.Clean(d.Path()) {
			continue
		}
		offsets[tp] = max(offsets[tp], o)
	}
	return nil
}

func (s *stoppedBroker) snapshot() *snapshot { return &s.state }

func (s *stoppedBroker) list(_ context.Context, l sourceLog) (listing backupctl.Listing, err error) {
	if dir := s.partitionDirs[l.name]; dir != "" {
		listing, err = backupsession.ListFiles(s.fsys, dir)
	}
	listing.Corruption = "" // the files may have been restored since the broker recorded it
	listing.CheckpointedStart = s.starts[l.name]
	listing.RecoveryPoint = s.recoveryPoints[l.name]
	return listing, err
}

func (s *stoppedBroker) read(_ context.Context, l sourceLog, name string, position int64, buf []byte) ([]byte, error) {
	return backupsession.ReadFile(s.fsys, s.partitionDirs[l.name], name, position, buf)
}

// release does nothing, because no compaction or retention is waiting for the log.
func (s *stoppedBroker) release(context.Context, sourceLog, string) {}

func (s *stoppedBroker) currentMetadata(context.Context) (*metadata.Image, error) {
	return s.state.image, nil
}

// close ignores errors, because process exit releases the locks too.
func (s *stoppedBroker) close() {
	for _, d := range s.locked {
		_ = d.Close()
	}
}
