package taskrunner

import (
	"context"
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// staleReason returns why the store must be rebuilt, or "" if it can resume from its position.
// Resuming is only safe if the rest of the changelog still has every later update. If a tombstone
// has been removed, for example, the deleted entry would stay in the store forever (P-14).
func (s *Store) staleReason(log cluster.Bounds, topic cluster.Description, now moldau.Timestamp) string {
	marker := moldau.Offset(0) // a transaction marker follows the last record
	if s.instance.config.ExactlyOnce {
		marker = 1
	}
	age := saturate.Millis(now - s.caughtUpAt)
	switch {
	case s.position == 0:
		return ""
	case s.storedLayout != s.layout:
		return "its windows, grace period or retention have changed"
	case s.changelogID != topic.ID:
		return "the topic was deleted and recreated"
	case s.position > log.HighWatermark:
		return fmt.Sprintf("the store is at offset %d, but the changelog ends at %d", s.position, log.HighWatermark)
	case s.position+marker >= log.HighWatermark:
		return "" // the store is up to date
	case s.position < log.LogStart:
		return fmt.Sprintf("the store is at offset %d, but the changelog now starts at %d", s.position, log.LogStart)
	case age > topic.TombstoneRetention-topic.TombstoneRetention/10: // leave a tenth of the retention for the restore itself
		return fmt.Sprintf("the store was last up to date %v ago, and tombstones are only retained for %v", age.Round(time.Second), topic.TombstoneRetention)
	}
	return ""
}

// describe returns a topic's description, which is cached for the lifetime of the instance.
func (i *Instance) describe(ctx context.Context, topic string) (cluster.Description, error) {
	i.mu.Lock()
	d, ok := i.mu.described[topic]
	i.mu.Unlock()
	if ok {
		return d, nil
	}
	err := i.retry(ctx, func() (err error) {
		d, err = i.cluster.Describe(ctx, topic)
		return err
	})
	if err != nil {
		return d, err
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.mu.described[topic] = d
	return d, nil
}
