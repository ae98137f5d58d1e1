package backup

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/store/objectstore"
)

const (
	// markerPrefix is followed by the ID of a draft, a slash and a random name. A marker contains the
	// time at which it was written.
	markerPrefix = unfinishedName + "/"
	// A writer adds a marker after markerRenewal. The draft is abandoned after markerLifetime.
	markerRenewal  = 10 * time.Minute
	markerLifetime = 24 * time.Hour
)

// reserveID writes a marker and then looks for another writer's marker or files. Of two writers
// with the same ID, at least the later one finds the other and withdraws.
func (d *bucketDraft) reserveID(ctx context.Context) (bool, error) {
	if err := d.renewMarker(ctx); err != nil {
		return false, err
	}
	markers, err := d.count(ctx, markerPrefix+d.id+"/", 2 /* limit */)
	if err != nil {
		return false, err
	}
	hasFiles, err := d.hasObjects(ctx, d.id+"/")
	if err != nil {
		return false, err
	}
	isOnlyWriter := markers == 1 && !hasFiles
	if !isOnlyWriter {
		d.deleteMarker(ctx)
	}
	return isOnlyWriter, nil
}

// renewMarker writes a marker under a new key, because the bucket may forbid overwrites.
func (d *bucketDraft) renewMarker(ctx context.Context) error {
	now := d.env.Clock.Now().UTC()
	d.mu.Lock()
	isDue := !d.mu.isRenewing && now.Sub(d.mu.renewed) >= markerRenewal
	if isDue {
		d.mu.isRenewing = true
	}
	d.mu.Unlock()
	if !isDue {
		return nil
	}
	marker := markerPrefix + d.id + "/" + d.randomName()
	content := strings.NewReader(now.Format(time.RFC3339))
	err := d.putOnce(ctx, marker, content, content.Size())
	if err == nil {
		d.deleteMarker(ctx)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.isRenewing = false
	if err == nil {
		d.mu.marker = marker
		d.mu.renewed = now
	}
	return err
}

// deleteMarker deletes the draft's last marker. One that stays is left to deleteAbandonedDrafts.
func (d *bucketDraft) deleteMarker(ctx context.Context) {
	d.mu.Lock()
	marker := d.mu.marker
	d.mu.Unlock()
	if marker != "" {
		_ = d.store.Delete(ctx, marker)
	}
}

// deleteAbandonedDrafts deletes expired markers, and their files unless the backup was finished. It
// ignores errors, because the next backup tries again.
func (b *bucket) deleteAbandonedDrafts(ctx context.Context) {
	keys, _ := b.sizes(ctx, markerPrefix)
	markers := make(map[string][]string) // by ID
	for key := range keys {
		id, _, _ := strings.Cut(strings.TrimPrefix(key, markerPrefix), "/")
		markers[id] = append(markers[id], key)
	}
	mayBeActive := func(marker string) bool {
		content, _ := objectstore.ReadAll(ctx, b.store, marker, 1<<10 /* limit */)
		written, err := time.Parse(time.RFC3339, string(content))
		return err != nil || b.env.Clock.Now().Sub(written) <= markerLifetime
	}
	for _, id := range slices.Sorted(maps.Keys(markers)) {
		if !isTimestampID(id) || slices.ContainsFunc(markers[id], mayBeActive) {
			continue
		}
		isFinished, err := b.hasManifest(ctx, id)
		if err == nil && !isFinished {
			err = b.deleteAll(ctx, id+"/")
		}
		if err == nil { // otherwise the markers stay, so that the next backup tries again
			err = b.deleteAll(ctx, markerPrefix+id+"/")
		}
		if objectstore.IsRefused(err) { // such a bucket has the markers of all later backups too
			return
		}
	}
}
