package run

import (
	"context"
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// staleReason says why a store cannot go on with the rows that it has, or nothing. The rest of the changelog has to tell all that became of them,
// and it does not where that was deleted: a row that is gone would be there for ever. (P-14)
func (s *Store) staleReason(log cluster.Bounds, topic cluster.Description, now moldau.Timestamp) string {
	marker := moldau.Offset(0) // what a transaction leaves behind the last of its records
	if s.instance.config.ExactlyOnce {
		marker = 1
	}
	age := saturate.Millis(now - s.caughtUpAt)
	switch {
	case s.position == 0:
		return ""
	case s.changelogID != topic.ID:
		return "it has the rows of another topic that had this name"
	case s.position > log.HighWatermark:
		return fmt.Sprintf("it has what stood before offset %d, and the changelog ends at %d", s.position, log.HighWatermark)
	case s.position+marker >= log.HighWatermark:
		return "" // nothing has happened since
	case s.position < log.LogStart:
		return fmt.Sprintf("it was read up to offset %d, and begins at %d by now", s.position, log.LogStart)
	case age > topic.TombstoneRetention-topic.TombstoneRetention/10: // the rest of the time is for reading
		return fmt.Sprintf("it was read %v ago, and forgets after %v which rows are gone", age.Round(time.Second), topic.TombstoneRetention)
	}
	return ""
}

// describe asks once for each topic.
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
