package controller

import (
	"cmp"
	"encoding/binary"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// LogReport is what a broker tells the controller about its replica of a leaderless partition.
type LogReport struct {
	// Last is the end of the log. Its offset is UnreadableLog if the log could not be opened.
	Last LogPosition
	// LastEpochStart is the first offset of the epoch of Last.
	LastEpochStart moldau.Offset
	// Committed is the replica's high watermark. It may be outdated, but even an old copy of a disk
	// does not overstate it.
	Committed LogPosition
	// Damaged reports that the log is known to be corrupt or to have gaps.
	Damaged bool
	// Unverified reports that the log was written under metadata that the cluster has lost. Its epochs
	// then say nothing about the records that it shares with other logs (docs/internals/set-aside.md).
	Unverified bool
	// AwaitsSync reports that the log belongs to a synced topic, and that its last records are not on disk yet.
	AwaitsSync bool
}

// LogPosition names a prefix of a log. Two logs with the same position agree up to it (KIP-101).
type LogPosition struct {
	Epoch ident.LeaderEpoch // of the record before End, or NoEpoch if the log does not have it
	End   moldau.Offset
}

// UnreadableLog is the log end offset that a broker reports for a log that it has failed to open.
const UnreadableLog moldau.Offset = -1

// ReportedLog is the part of a commitlog.Log that ReportLog reads.
type ReportedLog interface {
	End() moldau.Offset
	EpochAt(moldau.Offset) ident.LeaderEpoch
	EpochEnd(ident.LeaderEpoch) (ident.LeaderEpoch, moldau.Offset)
}

// ReportLog describes an open log.
func ReportLog(log ReportedLog, highWatermark moldau.Offset, damaged bool) LogReport {
	end := log.End()
	r := LogReport{
		Last:      LogPosition{Epoch: log.EpochAt(end - 1), End: end},
		Committed: LogPosition{Epoch: log.EpochAt(highWatermark - 1), End: highWatermark},
		Damaged:   damaged,
	}
	if r.Last.Epoch > 0 { // an epoch starts where the previous one ends
		_, r.LastEpochStart = log.EpochEnd(r.Last.Epoch - 1)
	}
	return r
}

// ReportUnreadableLog describes a log that could not be opened.
func ReportUnreadableLog() LogReport {
	return LogReport{Last: LogPosition{Epoch: ident.NoEpoch, End: UnreadableLog}}
}

func (r LogReport) isReadable() bool { return r.Last.End != UnreadableLog }

// lacks reports whether the log certainly does not contain the prefix p of another log.
func (r LogReport) lacks(p LogPosition) bool {
	switch {
	case r.Last.End < p.End:
		return true
	case p.End == 0, p.Epoch == ident.NoEpoch, r.Last.Epoch == ident.NoEpoch:
		return false // retention or DeleteRecords has removed the records that could differ
	case r.Last.Epoch > p.Epoch: // the prefix cannot contain a record of that later epoch
		return r.LastEpochStart < p.End
	}
	return r.Last.Epoch < p.Epoch
}

// isBetterThan reports whether r is more likely than other to have all committed records.
//
// The higher last epoch, and then the higher end offset, usually decide that. But a leader also
// commits the records that it has inherited from earlier epochs, so a log with a higher epoch can
// lack some (figure 8 of the Raft paper). The high watermarks therefore come first.
func (r LogReport) isBetterThan(other LogReport) bool {
	isIncomplete := r.lacks(other.Committed)
	otherIsIncomplete := other.lacks(r.Committed)
	switch {
	case isIncomplete != otherIsIncomplete:
		return otherIsIncomplete
	case r.Damaged != other.Damaged:
		return other.Damaged
	}
	return r.Last.compare(other.Last) > 0
}

// extends reports whether r has every record of other, and is better. If other is Unverified, its
// epochs are only an estimate, here and in isBetterThan. As a follower, such a replica sets aside
// the records that the leader lacks, so a wrong estimate deletes none.
//
// Records that await a sync do not count. They may have been committed without this replica, and
// its election would make it the only member of the ISR.
func (r LogReport) extends(other LogReport) bool {
	isTrusted := !r.Damaged && !r.Unverified && !r.AwaitsSync
	return isTrusted && !r.lacks(other.Last) && r.isBetterThan(other)
}

// compare orders the ends of logs. An empty log has no last epoch, but every offset below its end
// was committed before retention or DeleteRecords removed it.
func (p LogPosition) compare(other LogPosition) int {
	if p.Epoch == ident.NoEpoch || other.Epoch == ident.NoEpoch {
		return cmp.Compare(p.End, other.End)
	}
	return cmp.Or(cmp.Compare(p.Epoch, other.Epoch), cmp.Compare(p.End, other.End))
}

// partitionReport is a LogReport in a heartbeat.
type partitionReport struct {
	LogReport
	key         partitionKey
	leaderEpoch ident.LeaderEpoch // of the partition; the report is void in any other epoch
	since       time.Duration     // on Sessions.clock: when the broker first reported the log in this epoch
}

// wire.LogReportsTag of BrokerHeartbeat, which Apache Kafka does not have, holds one entry per partition:
//
//	topic ID (16) | partition (4) | leader epoch (4) | Last | LastEpochStart (8) | Committed | flags (1)
const (
	logReportBytes = 16 + 4 + 4 + positionBytes + 8 + positionBytes + 1
	positionBytes  = 4 + 8 // the epoch and the offset of a LogPosition

	damagedFlag    = 1 << 0
	unverifiedFlag = 1 << 1
	awaitsSyncFlag = 1 << 2
)

// setLogReports adds reports to a heartbeat.
func setLogReports(req *kmsg.BrokerHeartbeatRequest, reports []partitionReport) {
	if len(reports) == 0 {
		return
	}
	var b []byte
	for _, r := range reports {
		var flags byte
		if r.Damaged {
			flags |= damagedFlag
		}
		if r.Unverified {
			flags |= unverifiedFlag
		}
		if r.AwaitsSync {
			flags |= awaitsSyncFlag
		}
		b = append(b, r.key.topic[:]...)
		b = binary.BigEndian.AppendUint32(b, uint32(r.key.index))
		b = binary.BigEndian.AppendUint32(b, uint32(r.leaderEpoch))
		b = appendPosition(b, r.Last)
		b = binary.BigEndian.AppendUint64(b, uint64(r.LastEpochStart))
		b = appendPosition(b, r.Committed)
		b = append(b, flags)
	}
	req.UnknownTags.Set(wire.LogReportsTag, b)
}

// parseLogReports returns the reports of a heartbeat, and their partitions in the order of the
// request. It ignores an incomplete last entry.
func parseLogReports(req *kmsg.BrokerHeartbeatRequest) (map[partitionKey]partitionReport, []partitionKey) {
	b := wire.TaggedField(&req.UnknownTags, wire.LogReportsTag)
	if len(b) < logReportBytes {
		return nil, nil
	}
	var order []partitionKey
	reports := make(map[partitionKey]partitionReport, len(b)/logReportBytes)
	for ; len(b) >= logReportBytes; b = b[logReportBytes:] {
		var r partitionReport
		r.key.topic = ident.TopicID(b)
		r.key.index = int32(binary.BigEndian.Uint32(b[16:]))
		r.leaderEpoch = ident.LeaderEpoch(binary.BigEndian.Uint32(b[20:]))
		r.Last = parsePosition(b[24:])
		r.LastEpochStart = moldau.Offset(binary.BigEndian.Uint64(b[36:]))
		r.Committed = parsePosition(b[44:])
		flags := b[56]
		r.Damaged = flags&damagedFlag != 0
		r.Unverified = flags&unverifiedFlag != 0
		r.AwaitsSync = flags&awaitsSyncFlag != 0
		order = append(order, r.key)
		reports[r.key] = r
	}
	return reports, order
}

// dateLogReports sets the time since which each log has been reported. previous holds the reports of
// the broker's last heartbeat.
func dateLogReports(reports, previous map[partitionKey]partitionReport, keys []partitionKey, now time.Duration) {
	for _, key := range keys {
		r := reports[key]
		r.since = now
		if old, ok := previous[key]; ok && old.leaderEpoch == r.leaderEpoch {
			r.since = old.since
		}
		reports[key] = r
	}
}

func appendPosition(b []byte, p LogPosition) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(p.Epoch))
	return binary.BigEndian.AppendUint64(b, uint64(p.End))
}

func parsePosition(b []byte) LogPosition {
	return LogPosition{
		Epoch: ident.LeaderEpoch(binary.BigEndian.Uint32(b)),
		End:   moldau.Offset(binary.BigEndian.Uint64(b[4:])),
	}
}
