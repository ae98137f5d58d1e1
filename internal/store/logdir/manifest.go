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

// load replays the journal b and truncates a torn final entry. A corrupt entry that is followed by
// valid ones is an error. A power loss during a write of many entries can look the same, but the
// file does not show where that write began.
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
		return errors.Join(m.file.Truncate(m.size), m.file.Sync())
	}
	return nil
}

// replay applies the entries of the journal b, and returns the length of its valid prefix.
func (m *manifest) replay(b []byte) (validLen int, err error) {
	if len(b) < manifestHead || string(b[:len(manifestMagic)]) != manifestMagic {
		return 0, errors.New("not a manifest file")
	}
	if v := binary.BigEndian.Uint32(b[len(manifestMagic):]); v != manifestVersion {
		return 0, fmt.Errorf("unknown version %d: use the version of Moldau that wrote it, or a later one", v)
	}
	at := manifestHead
	for at < len(b) {
		n := parseEntry(b[at:], m.apply)
		if n == 0 {
			for later := at + 1; later < len(b); later++ {
				if parseEntry(b[later:], func(byte, moldau.TopicPartition, ident.TopicID) {}) > 0 {
					return 0, fmt.Errorf("corrupt entry at byte %d is followed by valid entries", at)
				}
			}
			return at, nil
		}
		at += n
		m.entries++
	}
	return at, nil
}

// parseEntry calls fn with the entry at the start of b and returns its length, or 0 if there is no
// valid entry.
func parseEntry(b []byte, fn func(op byte, tp moldau.TopicPartition, id ident.TopicID)) int {
	if len(b) < entryHead {
		return 0
	}
	payloadLen := binary.BigEndian.Uint32(b)
	if payloadLen <= entryFixed || payloadLen > entryMax || int(payloadLen) > len(b)-entryHead {
		return 0
	}
	payload := b[entryHead : entryHead+int(payloadLen)] // the payload: op at 0, partition at 1, topic ID at 5
	isKnownOp := payload[0] == addOp || payload[0] == removeOp
	if crc32.Checksum(payload, castagnoli) != binary.BigEndian.Uint32(b[4:]) || !isKnownOp {
		return 0
	}
	tp := moldau.TopicPartition{
		Topic:     string(payload[entryFixed:]),
		Partition: int32(binary.BigEndian.Uint32(payload[1:])),
	}
	fn(payload[0], tp, ident.TopicID(payload[5:entryFixed]))
	return entryHead + int(payloadLen)
}

func (m *manifest) apply(op byte, tp moldau.TopicPartition, id ident.TopicID) {
	if op == addOp {
		m.live[tp] = id
	} else {
		delete(m.live, tp)
	}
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
	err := env.WriteFile(m.fsys, m.dir, manifestName, b)
	if err == nil {
		m.file, err = m.fsys.Open(filepath.Join(m.dir, manifestName))
	}
	m.size, m.entries = int64(len(b)), len(m.live)
	return err
}

// write appends entries and syncs them. After an error other than commitlog.ErrNoSpace the content
// of the file is unknown, and all further writes fail.
func (m *manifest) write(op byte, entries map[moldau.TopicPartition]ident.TopicID) error {
	if m.failure != nil {
		return m.failure
	}
	var b []byte
	for _, tp := range slices.SortedFunc(maps.Keys(entries), moldau.TopicPartition.Compare) {
		b = appendEntry(b, op, tp, entries[tp])
	}
	if len(b) == 0 {
		return nil
	}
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
	m.entries += len(entries)
	for tp, id := range entries {
		m.apply(op, tp, id)
	}
	return nil
}

// rollBack removes the partial entries of a write that failed with err. The error is transient only
// if that succeeds.
func (m *manifest) rollBack(err error) error {
	if undoErr := m.file.Truncate(m.size); undoErr != nil {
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

// AddToManifest durably adds partitions whose directories exist, with a single sync.
func (d *Directory) AddToManifest(partitions map[moldau.TopicPartition]ident.TopicID) error {
	return d.manifest.write(addOp, partitions)
}

// CreatePartitionDirs creates the directories of new partitions and adds them to the manifest, with
// two syncs in total. The directories come first: a crash in between leaves empty unlisted
// directories, whereas the opposite order would look like data loss.
func (d *Directory) CreatePartitionDirs(partitions map[moldau.TopicPartition]ident.TopicID) error {
	for tp := range partitions {
		if err := d.fsys.MkdirAll(d.PartitionDir(tp)); err != nil {
			return fmt.Errorf("create the directory of partition %v: %w", tp, commitlog.WrapTransient(err))
		}
	}
	if err := d.fsys.SyncDir(d.path); err != nil {
		return fmt.Errorf("create the directories of %d partitions: %w", len(partitions), err)
	}
	return d.AddToManifest(partitions)
}

// RemoveFromManifest durably removes partitions whose files were deleted, with a single sync.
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
// bytes of an incomplete final entry.
func ReadManifest(fsys env.FS, dir string) (listed map[moldau.TopicPartition]ident.TopicID, torn int, err error) {
	b, err := env.ReadFile(fsys, filepath.Join(dir, manifestName), manifestMax)
	if err != nil {
		return nil, 0, err
	}
	m := manifest{live: map[moldau.TopicPartition]ident.TopicID{}}
	validLen, err := m.replay(b)
	return m.live, len(b) - validLen, err
}
