package console

import (
	"context"

	"github.com/moldau/moldau/internal/client/admin"
)

// keyProgress is the state of a search for a key, which the browser passes from page to page.
type keyProgress struct {
	Partition *int32 `json:"partition"` // the only one that is read; nil for all
	IsFound   bool   `json:"isFound"`
	Scope     string `json:"scope"` // as admin.KeyScope describes itself
}

// locatesKey reports whether the query may be narrowed to the partition of its key.
func (q recordQuery) locatesKey() bool {
	isWidened := q.KeyProgress != nil && q.KeyProgress.Partition == nil
	return q.Key != "" && q.Partition == nil && !q.AllPartitions && !isWidened
}

// scanForKey reads a page of the key's partition. If that partition proves insufficient, it returns
// the first page of all partitions.
func scanForKey(ctx context.Context, s *session, q recordQuery, viewer *recordViewer) (*recordPage, error) {
	scope, err := s.admin.LocateKey(ctx, q.Name, viewer.key.EncodeLike)
	if err != nil {
		return nil, err
	}
	if q.KeyProgress != nil && *q.KeyProgress.Partition != scope.Partition {
		scope.Widen("the key's partition has changed")
	}
	if scope.IsNarrow() {
		page, err := scanKeyPartition(ctx, s, q, viewer, scope)
		if err != nil || scope.IsNarrow() {
			return page, err
		}
	}
	q.Remaining = nil
	viewer.undecoded.Store(0)
	page, err := scanPage(ctx, s, q, viewer)
	if err != nil {
		return nil, err
	}
	page.Restarted = page.Restarted || q.KeyProgress != nil
	page.KeyProgress = &keyProgress{Scope: scope.String()}
	return page, nil
}

// scanKeyPartition reads a page of a narrow scope, and may widen it.
func scanKeyPartition(
	ctx context.Context, s *session, q recordQuery, viewer *recordViewer, scope *admin.KeyScope,
) (*recordPage, error) {
	q.Partition = &scope.Partition
	viewer.scope = scope
	page, err := scanPage(ctx, s, q, viewer)
	if err != nil {
		return nil, err
	}
	isFound := viewer.hasSeenKey.Load() || (q.KeyProgress != nil && q.KeyProgress.IsFound)
	if !isFound && len(page.Remaining) == 0 {
		scope.Miss()
	}
	page.KeyProgress = &keyProgress{Partition: q.Partition, IsFound: isFound, Scope: scope.String()}
	return page, nil
}
