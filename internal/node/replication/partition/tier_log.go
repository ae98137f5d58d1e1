package partition

import (
	"errors"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/tier"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// TierLog returns the state from which the leader decides what to upload and what has expired, and
// the leader epoch in which that state holds. ok is false unless the topic is tiered and this replica
// serves as its leader. It takes no lock, and may read the disk.
func (p *Partition) TierLog() (l tier.Log, epoch ident.LeaderEpoch, ok bool, err error) {
	for {
		leadership := p.Leadership()
		s := p.Settings()
		log := p.Log()
		if !s.Tier.Enabled || log == nil || !p.Serving() {
			return tier.Log{}, ident.NoEpoch, false, nil
		}
		l = tier.Log{
			Config: tier.Config{
				CopyDisabled:   s.Tier.CopyDisabled,
				RetentionMs:    -1, // unlimited, unless cleanup.policy includes delete
				RetentionBytes: -1,
				CopyLagMs:      s.Tier.CopyLagMs,
				CopyLagBytes:   s.Tier.CopyLagBytes,
			},
			Remote:        p.RemoteLog(),
			Start:         p.LogStart(),
			HighWatermark: p.HighWatermark(),
			LastStable:    p.LastStableOffset(),
			HeldFrom:      p.heldFrom(),
		}
		if s.Log.DeleteEnabled {
			l.RetentionMs = s.Log.RetentionMs
			l.RetentionBytes = s.Log.RetentionBytes
		}
		err = describeLocalPart(&l, log, moldau.Timestamp(p.clusterClock().Now().UnixMilli()))
		// If an uploaded segment was added to the remote log meanwhile, its local copy may have
		// been deleted, which would look like a gap.
		if p.RemoteLog() == l.Remote && p.InEpoch(leadership) {
			return l, leadership.Epoch, err == nil, err
		}
	}
}

// describeLocalPart sets l.Sealed and l.ActiveBytes. The replicas roll at different offsets, so the
// remote log may end inside a local segment, whose first part must not be counted twice.
func describeLocalPart(l *tier.Log, log *commitlog.Log, now moldau.Timestamp) error {
	from := max(l.Remote.End(), l.Start, log.Start())
	if from >= log.End() {
		return nil
	}
	// This counts whole segments, also the one that contains from. The sealed ones are subtracted
	// below.
	total := log.SizeFrom(from)
	sealed, err := log.SealedSegments(from)
	if err != nil {
		return err
	}
	for _, s := range sealed {
		l.Sealed = append(l.Sealed, tier.LocalSegment{
			Base:         max(s.Base, from),
			End:          s.End,
			Bytes:        s.Bytes,
			Time:         record.AgesFrom(s.MaxTimestamp, s.Modified),
			RetainedFrom: record.RetainedFrom(s.MaxTimestamp, s.Modified, now),
		})
		total -= s.Bytes
	}
	var skipped int64 // bytes of the first segment that lie before from
	startsInSealed := len(sealed) > 0 && sealed[0].Base < from
	// Without a sealed segment there is nothing to upload, so only retention needs the size.
	needsActiveSize := len(sealed) == 0 && l.RetentionBytes >= 0
	if startsInSealed || needsActiveSize {
		// The read only finds the position of from in its segment file.
		first, err := log.Read(from, 0 /* maxBytes */, log.End(), true /* minOne */)
		if err != nil && !errors.Is(err, commitlog.ErrOutOfRange) { // out of range: deleted meanwhile
			return err
		}
		skipped = first.Pos
		first.Release()
	}
	if len(sealed) > 0 {
		l.Sealed[0].Bytes = max(l.Sealed[0].Bytes-skipped, 0)
		skipped = 0
	}
	l.ActiveBytes = max(total-skipped, 0)
	return nil
}
