package logtool

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/control/quorum"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/logdir"
)

// DumpOptions selects the level of detail of a dump.
type DumpOptions struct {
	Records bool // show each record, decompressed, with its key, value and headers
	Keys    bool // show each record with its key only, unless Records is set
}

// Item is one element of a dump's output.
type Item interface{ item() }

// FileItem precedes the items of a file.
type FileItem struct {
	File  string `json:"file"`
	Kind  string `json:"kind"`
	Bytes int64  `json:"bytes"`
}

// BatchItem is the header of a valid batch. Byte is its position in the segment and Bytes its size.
type BatchItem struct {
	Byte             int64            `json:"byte"`
	Bytes            int              `json:"bytes"`
	Base             moldau.Offset    `json:"base"`
	Last             moldau.Offset    `json:"last"`
	Epoch            int32            `json:"epoch"`
	Records          int32            `json:"records"`
	Codec            string           `json:"codec"`
	CRC              uint32           `json:"crc"`
	BaseTimestamp    moldau.Timestamp `json:"baseTimestamp"`
	MaxTimestamp     moldau.Timestamp `json:"maxTimestamp"`
	LogAppendTime    bool             `json:"logAppendTime,omitempty"`
	ProducerID       int64            `json:"producerId"`
	ProducerEpoch    int16            `json:"producerEpoch"`
	BaseSequence     int32            `json:"baseSequence"`
	Transactional    bool             `json:"transactional,omitempty"`
	Control          bool             `json:"control,omitempty"`
	HasDeleteHorizon bool             `json:"deleteHorizon,omitempty"`
}

// RecordItem is a record of the preceding batch. Key and Value are nil if they are null or were not
// requested.
type RecordItem struct {
	Offset    moldau.Offset    `json:"offset"`
	Timestamp moldau.Timestamp `json:"timestamp"`
	KeyBytes  int              `json:"keyBytes"` // -1: null
	Bytes     int              `json:"valueBytes"`
	Key       *Content         `json:"key,omitempty"`
	Value     *Content         `json:"value,omitempty"`
	Headers   []HeaderItem     `json:"headers,omitempty"`
}

// HeaderItem is a header of a record.
type HeaderItem struct {
	Key   Content `json:"key"`
	Value Content `json:"value"`
}

// CorruptItem is a range of bytes that cannot be decoded. Unknown positions and offsets are -1.
type CorruptItem struct {
	Byte   int64         `json:"byte"`
	End    int64         `json:"end"`
	Offset moldau.Offset `json:"offset"`
	Next   moldau.Offset `json:"next"`
	Reason string        `json:"corruption"`
}

// RowItem is one entry of an index, snapshot, checkpoint or manifest, as a list of named values.
type RowItem struct {
	Fields []Field
}

// Field is a named value.
type Field struct {
	Name  string
	Value any
}

// MetadataItem is a metadata record from the preceding log entry or from a metadata checkpoint.
type MetadataItem struct {
	Type   string             `json:"type"`
	Record staterecord.Record `json:"record"`
}

func (FileItem) item()     {}
func (BatchItem) item()    {}
func (RecordItem) item()   {}
func (CorruptItem) item()  {}
func (RowItem) item()      {}
func (MetadataItem) item() {}

// row builds a RowItem from alternating names and values.
func row(pairs ...any) RowItem {
	var r RowItem
	for i := 0; i+1 < len(pairs); i += 2 {
		r.Fields = append(r.Fields, Field{pairs[i].(string), pairs[i+1]})
	}
	return r
}

// Content is a record's key, value or header bytes.
type Content []byte

// Dump calls emit for each item in the target, which may be a file, a partition or a whole log
// directory. To abort the dump, emit must return a *StopError. Within a directory, any other error
// is reported as a CorruptItem of the current file.
func (t *Target) Dump(o DumpOptions, emit func(Item) error) error {
	d := &dumper{Target: t, opt: o, emit: emit}
	if t.File {
		return d.dumpFile(t.Path, true /* explicit */)
	}
	return d.dumpDir(t.Path)
}

type dumper struct {
	*Target
	opt       DumpOptions
	emit      func(Item) error
	inspector commitlog.Inspector
	codecs    record.Codecs
}

// dumpDir dumps the recognized files in dir and, for a log directory, in its logs.
func (d *dumper) dumpDir(dir string) error {
	entries, err := d.fsys.ReadDir(dir)
	if err != nil {
		return err
	}
	var logs []string
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		switch _, isLog := partitionOf(path); {
		case !e.IsDir():
			err = d.dumpFile(path, false /* explicit */)
		case dir == d.LogDir && (isLog || e.Name() == metadataDir):
			logs = append(logs, path)
		}
		if err != nil {
			return err
		}
	}
	for _, log := range logs {
		if err := d.dumpDir(log); err != nil {
			return err
		}
	}
	return nil
}

// dumpFile dumps one file. An unrecognized file is an error if the user named it explicitly, and is
// skipped otherwise.
func (d *dumper) dumpFile(path string, explicit bool) error {
	kind, show := d.kindOf(path)
	if show == nil {
		if explicit {
			return fmt.Errorf("%s is not a recognized file type", path)
		}
		return nil
	}
	info, err := d.fsys.Stat(path)
	if err == nil {
		err = d.emit(FileItem{path, kind, info.Size()})
	}
	if err == nil {
		err = show(path)
	}
	var stop *StopError
	if err == nil || errors.As(err, &stop) || explicit {
		return err
	}
	return d.emit(CorruptItem{
		Byte:   -1,
		End:    -1,
		Offset: -1,
		Next:   -1,
		Reason: err.Error(),
	}) // report the unreadable file and continue with the others
}

// StopError wraps an error from the emit callback to abort the dump.
type StopError struct{ Err error }

func (e *StopError) Error() string { return e.Err.Error() }
func (e *StopError) Unwrap() error { return e.Err }

// kindOf identifies a file by its name and returns its description and dump function.
func (d *dumper) kindOf(path string) (string, func(string) error) {
	name := filepath.Base(path)
	if _, ext, ok := commitlog.BaseOf(path); ok {
		switch ext {
		case ".log":
			return "segment", d.dumpSegment
		case ".index":
			return "offset index", d.dumpOffsetIndex
		case ".timeindex":
			return "time index", d.dumpTimeIndex
		case ".txnindex":
			return "transaction index", d.dumpTxnIndex
		case ".snapshot":
			return "producer snapshot", d.dumpProducerSnapshot
		}
	}
	switch {
	case quorum.IsStateFile(path):
		return "quorum state", d.dumpQuorumState
	case quorum.IsCheckpointFile(path):
		return "metadata checkpoint", d.dumpMetadataCheckpoint
	case logdir.IsDamagedRing(path):
		return "damaged journal", d.dumpJournal
	case name == manifestName: // lists the partitions of a log directory
		return "manifest", d.dumpManifest
	case name == "leader-epoch-checkpoint":
		return "leader epochs", d.dumpLeaderEpochs
	case name == metaName:
		return "identity of the log directory", d.dumpProperties
	// Moldau's own text files hold the boot IDs, the broker epoch, the topics that sync every
	// write, and the description of a corruption.
	case name == "partition.metadata", name == bootName, name == logdir.EpochName,
		name == logdir.SyncedTopicsName, name == cleanName, name == "moldau.damaged":
		return strings.TrimPrefix(name, "."), d.dumpText
	case slices.Contains([]logdir.Checkpoint{
		logdir.RecoveryPoints, logdir.HighWatermarks, logdir.LogStarts, logdir.FirstDirty,
	}, logdir.Checkpoint(name)):
		return "offset checkpoint", d.dumpOffsetCheckpoint
	}
	return "", nil
}

// eachBatch calls onBatch with the position of each valid batch of a segment, and onCorrupt for
// each range of invalid bytes.
func eachBatch(
	fsys env.FS,
	inspector *commitlog.Inspector,
	s commitlog.SegmentFile,
	onBatch func(int64, record.Batch) error,
	onCorrupt func(commitlog.CorruptRange) error,
) error {
	f, err := fsys.Open(s.Path)
	if err != nil {
		return err
	}
	defer f.Close()
	const previousEpoch = ident.NoEpoch // the leader epoch of the batch before the segment is unknown
	_, _, err = inspector.Segment(f, s.Size, s.Base, previousEpoch, onBatch, onCorrupt)
	return err
}

func (d *dumper) dumpSegment(path string) error {
	info, err := d.fsys.Stat(path)
	if err != nil {
		return err
	}
	base, _, _ := commitlog.BaseOf(path)
	isMetadataLog := holdsMetadata(filepath.Dir(path))
	return eachBatch(d.fsys, &d.inspector, commitlog.SegmentFile{Base: base, Path: path, Size: info.Size()},
		func(pos int64, b record.Batch) error {
			if !isMetadataLog {
				return d.dumpBatch(pos, b)
			}
			if err := d.emit(batchItem(pos, b)); err != nil {
				return err
			}
			return d.dumpMetadataEntry(b)
		}, d.dumpCorruptRange)
}

func (d *dumper) dumpBatch(pos int64, b record.Batch) error {
	if err := d.emit(batchItem(pos, b)); err != nil {
		return err
	}
	if d.opt.Records || d.opt.Keys {
		return d.dumpRecords(b)
	}
	return nil
}

func (d *dumper) dumpCorruptRange(bad commitlog.CorruptRange) error {
	return d.emit(CorruptItem{bad.From, bad.To, bad.Offset, bad.Next, bad.Reason})
}

func batchItem(pos int64, b record.Batch) BatchItem {
	return BatchItem{
		Byte:             pos,
		Bytes:            b.Size(),
		Base:             b.BaseOffset(),
		Last:             b.LastOffset(),
		Epoch:            int32(b.LeaderEpoch()),
		Records:          b.Count(),
		Codec:            b.Codec().String(),
		CRC:              b.CRC(),
		BaseTimestamp:    b.BaseTimestamp(),
		MaxTimestamp:     b.MaxTimestamp(),
		LogAppendTime:    b.IsLogAppendTime(),
		ProducerID:       int64(b.ProducerID()),
		ProducerEpoch:    int16(b.ProducerEpoch()),
		BaseSequence:     int32(b.BaseSequence()),
		Transactional:    b.IsTransactional(),
		Control:          b.IsControl(),
		HasDeleteHorizon: b.HasDeleteHorizon(),
	}
}

func (d *dumper) dumpRecords(b record.Batch) error {
	for r, err := range b.Records(&d.codecs) {
		if err != nil {
			return d.emit(CorruptItem{
				Byte:   -1,
				End:    -1,
				Offset: b.BaseOffset(),
				Next:   b.LastOffset() + 1,
				Reason: "cannot decode records: " + err.Error(),
			})
		}
		it := RecordItem{Offset: r.Offset, Timestamp: r.Timestamp, KeyBytes: length(r.Key), Bytes: length(r.Value)}
		if d.opt.Keys || d.opt.Records {
			it.Key = content(r.Key)
		}
		if d.opt.Records {
			it.Value = content(r.Value)
			for _, h := range r.Headers {
				it.Headers = append(it.Headers, HeaderItem{h.Key, h.Value})
			}
		}
		if err := d.emit(it); err != nil {
			return err
		}
	}
	return nil
}

func length(b []byte) int {
	if b == nil {
		return -1
	}
	return len(b)
}

func content(b []byte) *Content {
	if b == nil {
		return nil
	}
	return (*Content)(&b)
}

// dumpMetadataEntry dumps one entry of the metadata log.
func (d *dumper) dumpMetadataEntry(b record.Batch) error {
	e, err := quorum.ViewEntry(b)
	if err != nil {
		return d.emit(CorruptItem{
			Byte:   -1,
			End:    -1,
			Offset: b.BaseOffset(),
			Next:   b.LastOffset() + 1,
			Reason: err.Error(),
		})
	}
	// Voters marks a change of the voter set. Durable is the offset up to which the log was synced
	// when the entry was written.
	if e.Voters {
		return d.emit(row("voters", "changed", "durable", e.Durable))
	}
	if err := d.emit(row("entry", b.BaseOffset(), "durable", e.Durable)); err != nil {
		return err
	}
	return d.dumpMetadataRecords(e.Data)
}

func (d *dumper) dumpMetadataRecords(data []byte) error {
	for raw, err := range quorum.Records(data) {
		var rec staterecord.Record
		if err == nil {
			rec, err = staterecord.Decode(raw)
		}
		if err == nil {
			name := strings.TrimPrefix(fmt.Sprintf("%T", rec), "*staterecord.")
			err = d.emit(MetadataItem{name, withoutSecrets(rec)})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// withoutSecrets removes passwords and keys from rec, which it modifies. Dumps end up in bug reports.
func withoutSecrets(rec staterecord.Record) staterecord.Record {
	switch r := rec.(type) {
	case *staterecord.Config:
		// A RevokedResource holds the former SCRAM credentials of users, so all its values are
		// hidden.
		if r.Value != nil && r.ResourceType == staterecord.RevokedResource {
			*r.Value = config.Hidden
		} else if r.Value != nil {
			*r.Value = config.Redact(config.Scope(r.ResourceType), r.Name, *r.Value)
		}
	case *staterecord.ScramCredential:
		r.Salt = nil
		r.StoredKey = nil
		r.ServerKey = nil
	}
	return rec
}

func (d *dumper) dumpOffsetIndex(path string) error {
	list, err := commitlog.ReadIndex(d.fsys, path)
	for _, e := range list {
		if err := d.emit(row("offset", e.Offset, "position", e.Position)); err != nil {
			return err
		}
	}
	return err
}

func (d *dumper) dumpTimeIndex(path string) error {
	list, err := commitlog.ReadTimeIndex(d.fsys, path)
	for _, e := range list {
		if err := d.emit(row("timestamp", e.Timestamp, "offset", e.Offset)); err != nil {
			return err
		}
	}
	return err
}

func (d *dumper) dumpTxnIndex(path string) error {
	list, err := commitlog.ReadAborted(d.fsys, path)
	for _, a := range list {
		err := d.emit(row("producerId", a.Producer, "first", a.First, "last", a.Last, "lastStable", a.LastStable))
		if err != nil {
			return err
		}
	}
	return err
}

func (d *dumper) dumpProducerSnapshot(path string) error {
	list, err := commitlog.ReadProducers(d.fsys, path)
	for _, p := range list {
		err := d.emit(row("producerId", p.ID, "epoch", p.Epoch, "lastSequence", p.LastSequence,
			"lastTimestamp", p.LastTimestamp,
			"coordinatorEpoch", p.CoordinatorEpoch, "transactionFrom", p.TxnStart))
		if err != nil {
			return err
		}
	}
	return err
}

func (d *dumper) dumpLeaderEpochs(path string) error {
	list, err := commitlog.ReadEpochs(d.fsys, filepath.Dir(path))
	for _, e := range list {
		if err := d.emit(row("epoch", e.Epoch, "start", e.Start)); err != nil {
			return err
		}
	}
	return err
}

func (d *dumper) dumpOffsetCheckpoint(path string) error {
	m, err := d.readOffsets(filepath.Dir(path), logdir.Checkpoint(filepath.Base(path)))
	for _, tp := range slices.SortedFunc(maps.Keys(m), moldau.TopicPartition.Compare) {
		if err := d.emit(row("partition", tp.String(), "offset", m[tp])); err != nil {
			return err
		}
	}
	return err
}

func (d *dumper) dumpManifest(path string) error {
	m, torn, err := logdir.ReadManifest(d.fsys, filepath.Dir(path))
	if err != nil {
		return err
	}
	for _, tp := range slices.SortedFunc(maps.Keys(m), moldau.TopicPartition.Compare) {
		if err := d.emit(row("partition", tp.String(), "topicId", m[tp].String())); err != nil {
			return err
		}
	}
	if torn > 0 { // the bytes of an incomplete write at the end of the file
		return d.emit(row("tornBytes", torn))
	}
	return nil
}

func (d *dumper) dumpProperties(path string) error {
	m, err := logdir.ReadProperties(d.fsys, filepath.Dir(path))
	for _, key := range slices.Sorted(maps.Keys(m)) {
		if err := d.emit(row(key, m[key])); err != nil {
			return err
		}
	}
	return err
}

// dumpText dumps a small text file.
func (d *dumper) dumpText(path string) error {
	b, err := env.ReadFile(d.fsys, path, 1<<16 /* max bytes */)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return d.emit(row("text", strings.TrimSpace(string(b))))
}

func (d *dumper) dumpQuorumState(path string) error {
	s, err := quorum.ViewState(d.fsys, path)
	if err != nil {
		return err
	}
	return d.emit(row("directoryId", s.Directory.String(), "term", s.Term, "vote", s.Vote, "votersAt",
		s.VotersAt, "voters", formatVoters(s.Voters)))
}

func (d *dumper) dumpMetadataCheckpoint(path string) error {
	c, err := quorum.ViewCheckpoint(d.fsys, path)
	if err == nil {
		err = d.emit(row("end", c.End, "epoch", c.Epoch, "voters", formatVoters(c.Voters)))
	}
	if err != nil {
		return err
	}
	return d.dumpMetadataRecords(c.Data)
}

func formatVoters(list []quorum.Voter) []string {
	names := make([]string, len(list))
	for i, v := range list {
		names[i] = fmt.Sprintf("%d@%v", v.ID, v.Directory)
		if v.Endpoints != "" {
			names[i] += "@" + string(v.Endpoints)
		}
	}
	return names
}
