package logdir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
)

// SyncedTopicsName is the file of a log directory that lists the topics whose acknowledged records
// are all on disk, because they are synced before the acknowledgement. After a power loss, the logs
// of these topics are known to have lost no acknowledged records.
const SyncedTopicsName = "moldau.synced"

const (
	syncedVersion  = "version: 0"
	syncedKey      = "topic: "
	syncedBytesMax = 64 << 20
)

// ReadSyncedTopics returns the listed topics. The result is nil if the file is absent or malformed,
// in which case nothing is known about the directory's logs.
func (d *Directory) ReadSyncedTopics() (map[ident.TopicID]bool, error) {
	b, err := env.ReadFile(d.fsys, filepath.Join(d.path, SyncedTopicsName), syncedBytesMax)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read %s of %s: %w", SyncedTopicsName, d.path, err)
	}
	return parseSyncedTopics(string(b)), nil
}

func parseSyncedTopics(text string) map[ident.TopicID]bool {
	version, rest, _ := strings.Cut(text, "\n")
	if version != syncedVersion {
		return nil
	}
	topics := map[ident.TopicID]bool{}
	for line := range strings.Lines(rest) {
		value, ok := strings.CutPrefix(strings.TrimSpace(line), syncedKey)
		id, err := ident.ParseUUID(value)
		if !ok || err != nil {
			return nil
		}
		topics[id] = true
	}
	return topics
}

// WriteSyncedTopics durably replaces the list with the keys of topics.
func (d *Directory) WriteSyncedTopics(topics map[ident.TopicID]bool) error {
	lines := make([]string, 0, len(topics))
	for id := range topics {
		lines = append(lines, syncedKey+id.String()+"\n")
	}
	slices.Sort(lines)
	text := syncedVersion + "\n" + strings.Join(lines, "")
	if err := env.WriteFile(d.fsys, d.path, SyncedTopicsName, []byte(text)); err != nil {
		return fmt.Errorf("write %s of %s: %w", SyncedTopicsName, d.path, err)
	}
	return nil
}
