package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/tombstone"
)

// A repository has one subdirectory per backup. Each backup is self-contained, because shared files
// are hard links or copies. See docs/internals/format/backup.md for the layout.
const (
	manifestName   = "manifest.json"
	manifestSum    = "manifest.sha256"
	recordsName    = "metadata.records"
	lockName       = ".lock"
	unfinishedName = ".unfinished"

	manifestMagic   = "moldau backup"
	manifestVersion = 2
	// rewritesVersion is that of a manifest in which a file has a Rewrite, which older readers would ignore.
	rewritesVersion = 3
	manifestMax     = 1 << 30 // bytes
)

// Manifest lists the contents of a backup. It is written last.
type Manifest struct {
	Magic     string `json:"magic"`
	Version   int    `json:"version"`
	ID        string `json:"id"` // the name of the backup's directory
	CreatedMs int64  `json:"created_ms"`
	ClusterID string `json:"cluster_id"`
	// Brokers are the IDs of the registered brokers in ascending order.
	Brokers []int32 `json:"brokers"`
	// Metadata holds the cluster metadata up to MetadataEnd (exclusive). It is never older than the
	// partitions' end offsets.
	Metadata    File          `json:"metadata"`
	MetadataEnd moldau.Offset `json:"metadata_end"`
	Partitions  []Partition   `json:"partitions"`
	// Missing lists the partitions that are in the metadata but could not be backed up.
	Missing []Missing `json:"missing"`
	// StoppedMember is set if the backup was taken from one stopped node of a larger cluster.
	StoppedMember *StoppedMember `json:"stopped_member,omitempty"`
	// ReadOnlyTopics is set in the manifest that Check, the dry run of a restore, returns. It names
	// the tiered topics, whose objects a restored cluster only reads.
	ReadOnlyTopics []string `json:"-"`
	// RestoredDefaults is set there too. It has the retention settings of the original's brokers, as
	// key=value, that the restored node applies unless its own config has them.
	RestoredDefaults []string `json:"-"`
	// RemoteURL is the original's moldau.remote.storage.url, if there are ReadOnlyTopics.
	RemoteURL string `json:"-"`
}

// StoppedMember describes the source of a backup that has only what one node had when it stopped.
// Its partitions may end at different points in time, so the last transactions may be incomplete.
type StoppedMember struct {
	NodeID int32 `json:"node_id"`
	// MetadataChangedMs is when the node's metadata last changed, by its own clock.
	MetadataChangedMs int64 `json:"metadata_changed_ms"`
	// OutOfSync names the partitions whose replica was not in sync, and may lack older records too.
	OutOfSync []string `json:"out_of_sync"`
	// Unknown names the node's logs that its metadata does not know. They are not in the backup.
	Unknown []string `json:"unknown_logs"`
}

// Partition describes the backup of one log, from offset Start up to End (exclusive).
type Partition struct {
	Topic     string        `json:"topic"`
	Partition int32         `json:"partition"`
	TopicID   string        `json:"topic_id"`
	Start     moldau.Offset `json:"start"`
	End       moldau.Offset `json:"end"`
	Files     []File        `json:"files"`
	// FirstDirty is the first offset that had not been compacted, or 0 if unknown. Every transaction
	// that began below it has ended, even if compaction has removed its marker.
	FirstDirty moldau.Offset `json:"first_dirty,omitzero"`
	// Tombstones are those that the log lacks. Without it, any below FirstDirty may be missing.
	Tombstones *tombstone.Removed `json:"removed_tombstones,omitzero"`
	// Corruption is set if the log was corrupt and its files were copied verbatim. End is then the
	// minimum offset that the log should reach.
	Corruption string `json:"damage,omitempty"`
}

// File is a file in a backup. Name is relative to the backup's directory.
type File struct {
	Name   string `json:"name"`
	Bytes  int64  `json:"bytes"`
	SHA256 string `json:"sha256"`
	// Source lets the next backup recognize an unchanged file. It is nil for those that each backup copies.
	Source *Source `json:"source,omitempty"`
	// ModifiedNs takes the place of that in Source for a segment without one.
	ModifiedNs int64 `json:"modified_ns,omitzero"`
	// Rewrite counts the earlier copies of the file that a bucket has refused to delete; see pathIn.
	Rewrite int `json:"rewrite,omitzero"`
}

// pathIn returns where the backup id has the content of f, relative to the repository.
func (f File) pathIn(id string) string {
	if f.Rewrite == 0 {
		return path.Join(id, f.Name)
	}
	return fmt.Sprintf("%s.%d", path.Join(id, f.Name), f.Rewrite)
}

// setRewrites sets the Rewrite of each file, and the version that they need.
func (m *Manifest) setRewrites(of func(name string) int) {
	set := func(f *File) {
		f.Rewrite = of(f.Name)
		if f.Rewrite > 0 {
			m.Version = rewritesVersion
		}
	}
	set(&m.Metadata)
	for _, p := range m.Partitions {
		for i := range p.Files {
			set(&p.Files[i])
		}
	}
}

// modifiedNs returns the modification time of the original, from which the retention of a segment counts,
// or 0.
func (f File) modifiedNs() int64 {
	if f.Source != nil {
		return f.Source.ModifiedNs
	}
	return f.ModifiedNs
}

// Source identifies the version of the segment or producer snapshot that was copied.
type Source struct {
	Bytes      int64 `json:"bytes"`
	ModifiedNs int64 `json:"modified_ns"`
	// Start is the log start offset if that is inside the segment, whose copy lacks the earlier records.
	Start moldau.Offset `json:"start,omitzero"`
	// End is the offset at which the copy ends. A reused segment is not read, so only this field can
	// reveal a gap after it.
	End moldau.Offset `json:"end"`
}

// Missing describes a partition that could not be backed up.
type Missing struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	TopicID   string `json:"topic_id"`
	Reason    string `json:"why"`
}

// topicPartition returns the partition's name, which is also the name of its directory.
func (p Partition) topicPartition() moldau.TopicPartition {
	return moldau.TopicPartition{Topic: p.Topic, Partition: p.Partition}
}

// CorruptPartitions returns a human-readable line for each partition that was corrupt when it was
// backed up.
func (m *Manifest) CorruptPartitions() []string {
	lines := []string{}
	for _, p := range m.Partitions {
		if p.Corruption != "" {
			lines = append(lines, fmt.Sprintf("%v: %s", p.topicPartition(), p.Corruption))
		}
	}
	return lines
}

// Bytes returns the total size of the backup's files.
func (m *Manifest) Bytes() int64 {
	n := m.Metadata.Bytes
	for _, p := range m.Partitions {
		for _, f := range p.Files {
			n += f.Bytes
		}
	}
	return n
}

func sha256Hex(b []byte) string {
	s := sha256.Sum256(b)
	return hex.EncodeToString(s[:])
}

// write adds a checksum file in sha256sum format and then the manifest to a draft, the backup that
// is being written.
func (m *Manifest) write(ctx context.Context, d draft) error {
	b, err := json.MarshalIndent(m, "", " ")
	if err == nil {
		_, err = writeFile(ctx, d, manifestSum, fmt.Appendf(nil, "%s  %s\n", sha256Hex(b), manifestName))
	}
	if err == nil {
		_, err = writeFile(ctx, d, manifestName, b)
	}
	return err
}

// ReadManifest reads the manifest of the backup id in a repository.
func ReadManifest(ctx context.Context, repo Repository, id string) (*Manifest, error) {
	id = path.Clean(filepath.ToSlash(id))
	name := path.Join(id, manifestName)
	b, err := readFile(ctx, repo, name, manifestMax)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s is not a complete backup: %s is missing", repo.Path(id), manifestName)
	}
	if err != nil {
		return nil, err
	}
	want, err := readFile(ctx, repo, path.Join(id, manifestSum), 1<<10 /* limit */)
	if err != nil {
		return nil, err
	}
	if got := sha256Hex(b); !bytes.HasPrefix(want, []byte(got)) {
		return nil, fmt.Errorf("%s is corrupt: its SHA-256 is %s, but %s contains %.64s",
			repo.Path(name), got, manifestSum, want)
	}
	var m Manifest
	if err := json.Unmarshal(b, &m); err != nil {
		return nil, fmt.Errorf("%s: %w", repo.Path(name), err)
	}
	if m.Magic != manifestMagic || m.Version < manifestVersion || m.Version > rewritesVersion {
		return nil, fmt.Errorf("unsupported format: %s has format version %d of %q, "+
			"but this program reads versions %d to %d of %q; use the release that wrote it",
			repo.Path(name), m.Version, m.Magic, manifestVersion, rewritesVersion, manifestMagic)
	}
	m.ID = id // the directory may have been renamed or copied
	return &m, m.validate()
}

// validate rejects invalid topic names and IDs, and file names that escape the backup's directory.
func (m *Manifest) validate() error {
	files := []File{m.Metadata}
	for _, p := range m.Partitions {
		if err := ident.CheckTopicName(p.Topic); err != nil {
			return err
		}
		if _, err := ident.ParseUUID(p.TopicID); err != nil {
			return err
		}
		for _, f := range p.Files {
			if filepath.Dir(f.Name) != p.topicPartition().String() {
				return fmt.Errorf("manifest lists file %q outside the directory of partition %v",
					f.Name, p.topicPartition())
			}
		}
		files = append(files, p.Files...)
	}
	for _, f := range files {
		if !filepath.IsLocal(f.Name) {
			return fmt.Errorf("manifest lists file %q outside the backup directory", f.Name)
		}
	}
	return nil
}
