package logdir

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// The manifest lists the partitions that have files in a log directory. It distinguishes a
// partition whose directory was lost from one that was never written. It is a journal: an add entry
// is synced after the partition directory is created and before it receives records, and a remove
// entry after it is deleted.
//
//	file    "MOLDAUMF" version:u32 entry*
//	entry   length:u32 crc:u32 payload        (CRC-32C of the payload)
//	payload op:u8 (1 add, 2 remove) partition:u32 topic-id:16 topic-name
//
// A power loss can keep the later sectors of a write without the earlier ones, which would look
// like corruption if they held valid entries. A write of several entries, a batch, therefore lies
// between two markers, and each of the three is synced before the next is written. The first marker
// announces the length of the batch, and the second announces 0. A marker is the removal of a
// partition that cannot exist.
const (
	manifestName    = "moldau.manifest"
	manifestMagic   = "MOLDAUMF"
	manifestVersion = 1
	manifestMax     = 256 << 20 // bytes

	manifestHead  = len(manifestMagic) + 4 // magic and version
	entryHead     = 8                      // length and CRC
	entryFixed    = 1 + 4 + 16             // the payload without the topic name
	entryMax      = entryFixed + ident.TopicNameMax
	addOp         = 1
	removeOp      = 2
	manifestSlack = 256 // superseded entries tolerated before a rewrite
	markerTopic   = "/" // the partition number of a marker is the announced length in bytes
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// manifest is the open journal and the set of partitions that it lists.
type manifest struct {
	fsys    env.FS
	dir     string
	file    env.File
	size    int64
	entries int // in the file, including superseded ones
	live    map[moldau.TopicPartition]ident.TopicID
	failure error // of an earlier write; all later ones return it
	// batchEnd is the position at which the announced batch ends, or 0 once its second marker is
	// written.
	batchEnd int64
}

func openManifest(fsys env.FS, dir string) (*manifest, error) {
	m := &manifest{fsys: fsys, dir: dir, live: map[moldau.TopicPartition]ident.TopicID{}}
	path := filepath.Join(dir, manifestName)
	b, err := env.ReadFile(fsys, path, manifestMax)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = m.rewrite()
	case err == nil:
		err = m.load(b)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("manifest %s: %w", path, err), m.close())
	}
	return m, nil
}

// load replays the journal b, truncates a torn final write, and makes the rest durable.
func (m *manifest) load(b []byte) error {
	validLen, err := m.replay(b)
	if err != nil {
		return err
	}
	if m.entries > 2*len(m.live)+manifestSlack { // most entries are superseded
		err := m.rewrite()
		keepsOldJournal := env.NoSpace(err) // WriteFile reports a full disk only before its rename
		if !keepsOldJournal {
			return err // nil if the new journal is open
		}
	}
	if m.file, err = m.fsys.Open(filepath.Join(m.dir, manifestName)); err != nil {
		return err
	}
	m.size = int64(validLen)
	if validLen < len(b) {
		if err := m.file.Truncate(m.size); err != nil {
			return err
		}
	}
	// A process that was killed may not have synced its last write.
	if err := m.file.Sync(); err != nil {
		return err
	}
	return m.endBatch()
}

// replay applies the entries of the journal b, and returns the length of its valid prefix. An
// invalid entry is an error if it is followed by one of a later write.
func (m *manifest) replay(b []byte) (validLen int, err error) {
	if len(b) < manifestHead || string(b[:len(manifestMagic)]) != manifestMagic {
		return 0, errors.New("not a manifest file")
	}
	if v := binary.BigEndian.Uint32(b[len(manifestMagic):]); v != manifestVersion {
		return 0, fmt.Errorf("unsupported version %d: use the version of Moldau that wrote it, or a later one", v)
	}
	at := manifestHead
	for at < len(b) {
		e, n := parseEntry(b[at:])
		if n == 0 && m.hasLaterWrite(b, at) {
			return 0, fmt.Errorf("corrupt entry at byte %d is followed by valid entries", at)
		}
		if n == 0 {
			return at, nil
		}
		at += n
		m.apply(e, int64(at))
	}
	return at, nil
}

// hasLaterWrite reports whether the invalid entry at position at of the journal b is followed by a
// valid one that was not written together with it. That proves that the invalid entry was synced.
func (m *manifest) hasLaterWrite(b []byte, at int) bool {
	for later := at + 1; later < len(b); later++ {
		e, n := parseEntry(b[later:])
		isInBatch := int64(later) < m.batchEnd && !e.isMarker()
		if n > 0 && !isInBatch {
			return true
		}
	}
	return false
}

// manifestEntry is a decoded entry of the journal.
type manifestEntry struct {
	op byte
	tp moldau.TopicPartition
	id ident.TopicID
}

// batchMarker returns the marker that announces a batch of the given length.
func batchMarker(batchBytes int) manifestEntry {
	return manifestEntry{op: removeOp, tp: moldau.TopicPartition{Topic: markerTopic, Partition: int32(batchBytes)}}
}

func (e manifestEntry) isMarker() bool { return e.op == removeOp && e.tp.Topic == markerTopic }

// parseEntry returns the entry at the start of b and its length, which is 0 if there is no valid
// entry.
func parseEntry(b []byte) (manifestEntry, int) {
	if len(b) < entryHead {
		return manifestEntry{}, 0
	}
	payloadLen := binary.BigEndian.Uint32(b)
	if payloadLen <= entryFixed || payloadLen > entryMax || int(payloadLen) > len(b)-entryHead {
		return manifestEntry{}, 0
	}
	payload := b[entryHead : entryHead+int(payloadLen)] // the payload: op at 0, partition at 1, topic ID at 5
	isKnownOp := payload[0] == addOp || payload[0] == removeOp
	if crc32.Checksum(payload, castagnoli) != binary.BigEndian.Uint32(b[4:]) || !isKnownOp {
		return manifestEntry{}, 0
	}
	tp := moldau.TopicPartition{
		Topic:     string(payload[entryFixed:]),
		Partition: int32(binary.BigEndian.Uint32(payload[1:])),
	}
	return manifestEntry{op: payload[0], tp: tp, id: ident.TopicID(payload[5:entryFixed])}, entryHead + int(payloadLen)
}

// apply updates the state with an entry of the file. end is the position after its write, or after
// the entry itself; the two are the same for a marker.
func (m *manifest) apply(e manifestEntry, end int64) {
	m.entries++
	switch {
	case e.isMarker() && e.tp.Partition == 0:
		m.batchEnd = 0
	case e.isMarker():
		m.batchEnd = end + int64(e.tp.Partition)
	case e.op == addOp:
		m.live[e.tp] = e.id
	default:
		delete(m.live, e.tp)
	}
}

func encodeEntries(entries []manifestEntry) (b []byte) {
	for _, e := range entries {
		b = appendEntry(b, e.op, e.tp, e.id)
	}
	return b
}

func appendEntry(b []byte, op byte, tp moldau.TopicPartition, id ident.TopicID) []byte {
	at := len(b)
	b = append(b, make([]byte, entryHead)...)
	b = append(b, op)
	b = binary.BigEndian.AppendUint32(b, uint32(tp.Partition))
	b = append(b, id[:]...)
	b = append(b, tp.Topic...)
	binary.BigEndian.PutUint32(b[at:], uint32(len(b)-at-entryHead))
	binary.BigEndian.PutUint32(b[at+4:], crc32.Checksum(b[at+entryHead:], castagnoli))
	return b
}

// rewrite replaces the journal with one that contains only the live entries.
func (m *manifest) rewrite() error {
	b := binary.BigEndian.AppendUint32([]byte(manifestMagic), manifestVersion)
	for _, tp := range slices.SortedFunc(maps.Keys(m.live), moldau.TopicPartition.Compare) {
		b = appendEntry(b, addOp, tp, m.live[tp])
	}
	if err := env.WriteFile(m.fsys, m.dir, manifestName, b); err != nil {
		return err // the state still describes the old journal
	}
	file, err := m.fsys.Open(filepath.Join(m.dir, manifestName))
	if err != nil {
		return err
	}
	m.file = file
	m.size = int64(len(b))
	m.entries = len(m.live)
	m.batchEnd = 0
	return nil
}

// write durably appends an entry for each partition. After an error other than commitlog.ErrNoSpace
// the content of the file is unknown, and all further writes fail.
func (m *manifest) write(op byte, partitions map[moldau.TopicPartition]ident.TopicID) error {
	if m.failure != nil {
		return m.failure
	}
	if len(partitions) == 0 {
		return nil
	}
	var entries []manifestEntry
	for _, tp := range slices.SortedFunc(maps.Keys(partitions), moldau.TopicPartition.Compare) {
		entries = append(entries, manifestEntry{op: op, tp: tp, id: partitions[tp]})
	}
	// A single entry needs markers only if it would otherwise pass for a part of an earlier batch.
	if len(entries) > 1 || m.batchEnd != 0 {
		batchBytes := len(encodeEntries(entries))
		marker := batchMarker(batchBytes)
		if err := m.append(marker); err != nil {
			return err
		}
	}
	if err := m.append(entries...); err != nil {
		return err
	}
	return m.endBatch()
}

// endBatch writes the second marker of the last batch, unless that has one. The entries are valid
// without it, so on a full disk it is left to the next write.
func (m *manifest) endBatch() error {
	if m.batchEnd == 0 {
		return nil
	}
	// After a torn batch, the marker and later entries lie within the announced length. If the marker
	// became corrupt, they would pass for a part of the batch, unless it is repeated.
	wasTorn := m.size < m.batchEnd
	err := m.append(batchMarker(0))
	if err == nil && wasTorn {
		err = m.append(batchMarker(0))
	}
	if errors.Is(err, commitlog.ErrNoSpace) {
		return nil
	}
	return err
}

// append writes entries at the end of the file, syncs them and applies them.
func (m *manifest) append(entries ...manifestEntry) error {
	b := encodeEntries(entries)
	_, err := m.file.WriteAt(b, m.size)
	if err != nil {
		err = m.rollBack(err)
	} else {
		err = m.file.Sync()
	}
	if errors.Is(err, commitlog.ErrNoSpace) {
		return fmt.Errorf("write manifest of %s: %w", m.dir, err)
	}
	if err != nil {
		m.failure = fmt.Errorf("write manifest of %s: %w", m.dir, err)
		return m.failure
	}
	m.size += int64(len(b))
	for _, e := range entries {
		m.apply(e, m.size)
	}
	return nil
}

// rollBack durably removes the partial entries of a write that failed with err, so that a power loss
// cannot bring them back behind a later write. The error is transient only if that succeeds.
func (m *manifest) rollBack(err error) error {
	undoErr := m.file.Truncate(m.size)
	if undoErr == nil {
		undoErr = m.file.Sync()
	}
	if undoErr != nil {
		return errors.Join(err, undoErr)
	}
	return commitlog.WrapTransient(err)
}

func (m *manifest) close() error {
	if m.file == nil {
		return nil
	}
	return m.file.Close()
}

// ManifestPartitions returns the partitions in the manifest with their topic IDs. A listed
// partition without a directory has lost its data, and must be treated as offline rather than
// empty.
func (d *Directory) ManifestPartitions() map[moldau.TopicPartition]ident.TopicID {
	return maps.Clone(d.manifest.live)
}

// AddToManifest durably adds partitions whose directories exist, with at most three syncs.
func (d *Directory) AddToManifest(partitions map[moldau.TopicPartition]ident.TopicID) error {
	return d.manifest.write(addOp, partitions)
}

// CreatePartitionDirs creates the directories of new partitions and adds them to the manifest, with
// shared syncs. The directories come first: a crash in between leaves empty unlisted
// directories, whereas the opposite order would look like data loss.
//
// It skips a partition whose directory would be that of another topic, and returns the reason in refused.
func (d *Directory) CreatePartitionDirs(
	partitions map[moldau.TopicPartition]ident.TopicID,
) (refused map[moldau.TopicPartition]error, err error) {
	refused = map[moldau.TopicPartition]error{}
	created := make(map[moldau.TopicPartition]ident.TopicID, len(partitions))
	for tp, id := range partitions {
		err := env.CheckLetterCase(d.fsys, d.PartitionDir(tp))
		if errors.Is(err, env.ErrLetterCase) {
			refused[tp] = fmt.Errorf("%w; delete topic %s, and use another name", err, tp.Topic)
			continue
		}
		if err == nil {
			err = d.fsys.MkdirAll(d.PartitionDir(tp))
		}
		if err != nil {
			return nil, fmt.Errorf("create the directory of partition %v: %w", tp, commitlog.WrapTransient(err))
		}
		created[tp] = id
	}
	if err := d.fsys.SyncDir(d.path); err != nil {
		return nil, fmt.Errorf("create the directories of %d partitions: %w", len(created), err)
	}
	return refused, d.AddToManifest(created)
}

// RemoveFromManifest durably removes partitions whose files were deleted, with at most three syncs.
func (d *Directory) RemoveFromManifest(partitions ...moldau.TopicPartition) error {
	removed := map[moldau.TopicPartition]ident.TopicID{}
	for _, tp := range partitions {
		if id, ok := d.manifest.live[tp]; ok {
			removed[tp] = id
		}
	}
	return d.manifest.write(removeOp, removed)
}

// ReadManifest returns the partitions listed in a log directory's manifest. torn is the size in
// bytes of an incomplete final write.
func ReadManifest(fsys env.FS, dir string) (listed map[moldau.TopicPartition]ident.TopicID, torn int, err error) {
	b, err := env.ReadFile(fsys, filepath.Join(dir, manifestName), manifestMax)
	if err != nil {
		return nil, 0, err
	}
	m := manifest{live: map[moldau.TopicPartition]ident.TopicID{}}
	validLen, err := m.replay(b)
	return m.live, len(b) - validLen, err
}
