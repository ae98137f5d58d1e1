package mirrorfetcher

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/mirror"
)

// Compaction can remove the last batches of a source's log. A fetch then returns no records, although its
// offset is below the high watermark. A response that is full or throttled looks the same, and to take that
// for a gap would lose records. The fetcher therefore asks the source twice more (docs/internals/mirrors.md).

const (
	// gapCheckInterval limits the cost of the checks while a backlog leaves many partitions without records.
	gapCheckInterval = time.Second
	// gapFetchWait is how long the source may take to find a record.
	gapFetchWait = time.Second
)

// findFinalGaps returns the copiers, each the state of one mirrored partition, for which the source
// has no batch from the offset of the last fetch up to the high watermark of its response.
func (f *fetcher) findFinalGaps(ctx context.Context, copiers []*copier) map[*copier]bool {
	now := f.Env.Clock.Now()
	if now.Before(f.nextGapCheck) {
		return nil
	}
	var suspects []*copier
	for _, c := range copiers {
		p := f.session.result(c.part.Name)
		if p != nil && p.ErrorCode == 0 && c.decider.MayEndInGap(c.log, responseOf(p)) {
			suspects = append(suspects, c)
		}
	}
	if len(suspects) == 0 {
		return nil
	}
	suspects = f.withoutLaterTimestamps(ctx, suspects)
	suspects = f.withoutRecords(ctx, suspects)
	f.nextGapCheck = f.Env.Clock.Now().Add(gapCheckInterval)
	gaps := map[*copier]bool{}
	for _, c := range suspects {
		gaps[c] = true
	}
	return gaps
}

// withoutLaterTimestamps returns the copiers for which a search by timestamp finds no record that they lack.
// Such a search also finds records that the source is slow to read, as from tiered storage.
func (f *fetcher) withoutLaterTimestamps(ctx context.Context, copiers []*copier) (remaining []*copier) {
	req := kmsg.NewPtrListOffsetsRequest()
	req.ReplicaID = -1
	waiting := pending{}
	for _, group := range byTopic(copiers) {
		t := kmsg.ListOffsetsRequestTopic{Topic: group[0].part.Name.Topic}
		for _, c := range group {
			p := kmsg.NewListOffsetsRequestTopicPartition()
			p.Partition = c.part.Name.Partition
			p.CurrentLeaderEpoch = int32(c.fetchRoute.epoch)
			p.Timestamp = int64(mirror.NextTimestamp(c.log)) // just after the last copied batch
			t.Partitions = append(t.Partitions, p)
			waiting[c.part.Name] = c
		}
		req.Topics = append(req.Topics, t)
	}
	resp, err := f.send(ctx, req)
	if err != nil {
		return nil // the next fetch reports a failure that lasts
	}
	for _, t := range resp.(*kmsg.ListOffsetsResponse).Topics {
		for _, p := range t.Partitions {
			c := waiting.take(t.Topic, p.Partition)
			if c != nil && p.ErrorCode == 0 && moldau.Offset(p.Offset) < c.log.End() { // -1 if there is no record
				remaining = append(remaining, c)
			}
		}
	}
	return remaining
}

// withoutRecords fetches for the copiers alone, and returns those that are known to have no records to
// fetch. A source returns the first batch that it finds whatever the size limit (KIP-74), and may then leave
// out all others. Only a response without any records is therefore conclusive.
func (f *fetcher) withoutRecords(ctx context.Context, copiers []*copier) (remaining []*copier) {
	if len(copiers) == 0 {
		return nil
	}
	var once session
	req := once.request(positionsOf(copiers))
	fetch := fetchOf(req)   // points into req, which may be a wrapper for topics without IDs
	fetch.SessionEpoch = -1 // the source creates no session
	fetch.MaxWaitMillis = int32(gapFetchWait.Milliseconds())
	resp, err := f.sendFetch(ctx, req)
	if err != nil {
		return nil // the next fetch reports a failure that lasts
	}
	if resp.ErrorCode != 0 || resp.ThrottleMillis > 0 || slices.ContainsFunc(resp.Topics, hasRecords) {
		return nil
	}
	once.advance(resp)
	for _, c := range copiers {
		p := once.result(c.part.Name)
		if p != nil && p.ErrorCode == 0 && p.HighWatermark >= f.session.result(c.part.Name).HighWatermark {
			remaining = append(remaining, c)
		}
	}
	return remaining
}

func hasRecords(t kmsg.FetchResponseTopic) bool {
	return slices.ContainsFunc(t.Partitions, func(p kmsg.FetchResponseTopicPartition) bool {
		return len(p.RecordBatches) > 0
	})
}
