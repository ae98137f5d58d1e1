package partition

import (
	"errors"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// ReadRequest is the part of a fetch request that concerns one partition.
type ReadRequest struct {
	Offset           moldau.Offset
	Epoch            moldau.LeaderEpoch // the client's current leader epoch, or NoEpoch
	LastFetchedEpoch moldau.LeaderEpoch // epoch of the client's last record, or NoEpoch (KIP-595)
	MaxBytes         int
	// MinOneBatch returns the first batch even if it exceeds MaxBytes (KIP-74).
	MinOneBatch bool
	// Committed reads up to the last stable offset (read_committed).
	Committed bool
}

// ReadResult is the fetch result for one partition. The offsets are -1 if Code is an error.
type ReadResult struct {
	Code                                            moldau.Code
	HighWatermark, LastStableOffset, LogStartOffset moldau.Offset
	Region                                          commitlog.Region // the caller releases it unless Len is 0
	Aborted                                         []commitlog.AbortedTxn
	// Diverging is true if the client's last record is not in this log. DivergeEpoch ends at
	// DivergeEnd in this log.
	Diverging    bool
	DivergeEpoch moldau.LeaderEpoch
	DivergeEnd   moldau.Offset
}

// ErrorResult returns a ReadResult that carries only an error code.
func ErrorResult(code moldau.Code) ReadResult {
	return ReadResult{Code: code, HighWatermark: -1, LastStableOffset: -1, LogStartOffset: -1}
}

// Read locates the records for r without copying them. It takes no lock that is held across a
// write.
func (p *Partition) Read(r ReadRequest) ReadResult {
	for {
		if code := p.unavailableCode(); code != moldau.None {
			return ErrorResult(code)
		}
		log := p.log.Load()
		res, err := p.readFrom(log, r)
		switch {
		case err == nil:
			return res
		case p.log.Load() == log:
			return p.handleReadError(err)
		}
		// The log moved to another directory and the old copy was deleted. Retry on the new log.
	}
}

func (p *Partition) readFrom(log *commitlog.Log, r ReadRequest) (ReadResult, error) {
	if code := p.CheckEpoch(r.Epoch); code != moldau.None {
		return ErrorResult(code), nil
	}
	if r.Offset >= log.End() && log.Corruption() != nil {
		// The true end of a corrupt log is unknown. An empty response would make the client wait
		// forever, and OffsetOutOfRange would make it skip records that a repair can restore.
		return ErrorResult(moldau.KafkaStorageError), nil
	}
	// Load these offsets before reading the log: the records below them were published first.
	stable := moldau.Offset(p.lastStableOffset.Load())
	hw := p.HighWatermark()
	res := ReadResult{HighWatermark: hw, LastStableOffset: min(stable, hw), LogStartOffset: log.Start()}
	if r.LastFetchedEpoch != moldau.NoEpoch {
		switch epoch, end := log.EpochEnd(r.LastFetchedEpoch); {
		case end < 0: // unknown epoch: the divergence point cannot be determined
			return ErrorResult(moldau.OffsetOutOfRange), nil
		case epoch < r.LastFetchedEpoch || end < r.Offset:
			res.Diverging, res.DivergeEpoch, res.DivergeEnd = true, epoch, end
			return res, nil
		}
	}
	upTo := res.HighWatermark
	if r.Committed {
		upTo = res.LastStableOffset
	}
	if r.Offset < res.LogStartOffset || r.Offset > log.End() {
		return ErrorResult(moldau.OffsetOutOfRange), nil
	}
	// An offset between the high watermark and the log end offset is not out of range. A consumer
	// may have reached it before a leader change, and must wait for the high watermark instead of
	// resetting its position.
	if r.Offset >= upTo {
		return res, nil
	}
	region, err := log.Read(r.Offset, r.MaxBytes, upTo, r.MinOneBatch)
	if err == nil {
		region, err = region.TrimAtCorruption()
	}
	switch {
	case errors.Is(err, commitlog.ErrOutOfRange):
		return ErrorResult(moldau.OffsetOutOfRange), nil // the log start offset advanced concurrently
	case err != nil:
		return ReadResult{}, err
	}
	res.Region = region
	if r.Committed && region.Len > 0 {
		if res.Aborted, err = log.AbortedIn(r.Offset, region.Next); err != nil {
			region.Release()
			return ReadResult{}, err
		}
	}
	return res, nil
}

// handleReadError converts a read error to a result and takes the partition offline if it is still
// online. Two kinds of error leave it online: corruption, since the batches before and after it are
// readable, and temporary errors such as the open file limit.
func (p *Partition) handleReadError(err error) ReadResult {
	switch {
	case errors.Is(err, commitlog.ErrCorrupt):
		if before := p.readCorruption.Swap(&err); before == nil || (*before).Error() != err.Error() { // log once, although clients retry
			p.flusher.logger.Error("read found corrupt data", "partition", p.Name.String(), "error", err)
		}
		return ErrorResult(moldau.KafkaStorageError)
	case commitlog.IsTransient(err):
		p.flusher.logger.Warn("read failed to open segment file", "partition", p.Name.String(), "error", err)
		return ErrorResult(moldau.KafkaStorageError)
	}
	if p.Online() {
		p.Fail(err)
		p.flusher.logger.Error("read failed; partition is offline", "partition", p.Name.String(), "error", err)
	}
	return ErrorResult(p.unavailableCode())
}
