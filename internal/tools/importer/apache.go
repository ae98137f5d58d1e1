package importer

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// File and directory names in an Apache Kafka log directory.
const (
	apacheMetadata   = ident.MetadataTopic + "-0"
	checkpointSuffix = ".checkpoint"
	quorumState      = "quorum-state"
)

// sourceCluster is the state obtained by replaying Apache Kafka's KRaft metadata log.
type sourceCluster struct {
	codecs record.Codecs

	image   *metadata.Image
	brokers map[ident.BrokerID]bool // registered
	end     moldau.Offset           // offset after the last record
	batch   []schema.Record         // read but not yet applied to image
	voters  int                     // size of the controller quorum; 0 if unknown
	torn    bool                    // the log ended in a torn write

	isObserver        bool // the node is known not to be a voter
	tornBelowSnapshot bool // the log is unreadable from an offset that the snapshot covers

	tokens  map[string]*schema.DelegationToken // which are not imported
	pending []schema.Record                    // records of the open metadata transaction; nil if there is none
}

func newCluster() *sourceCluster {
	return &sourceCluster{
		image:   metadata.Empty(),
		brokers: make(map[ident.BrokerID]bool),
		tokens:  make(map[string]*schema.DelegationToken),
	}
}

// readCluster replays the latest snapshot and the log after it in dir, a __cluster_metadata-0
// directory. After an unclean shutdown it ignores a torn write at the end of the log. If node is
// known not to be a voter, it also ignores damage in a log that does not go beyond the snapshot. Any
// other unreadable data is an error, although Apache Kafka's recovery would truncate the log there.
func readCluster(fsys env.FS, dir string, node ident.BrokerID, clean bool) (*sourceCluster, error) {
	c := newCluster()
	if err := c.readVoters(fsys, dir, node); err != nil {
		return nil, err
	}
	snapshot, end, err := newestSnapshot(fsys, dir)
	if err != nil {
		return nil, err
	}
	if snapshot != "" {
		if err := c.readSnapshot(fsys, filepath.Join(dir, snapshot)); err != nil {
			return nil, err
		}
		c.end = end
	}
	return c, c.readLog(fsys, dir, clean)
}

// newestSnapshot finds the snapshot with the highest end: <end, 20 digits>-<epoch, 10
// digits>.checkpoint.
func newestSnapshot(fsys env.FS, dir string) (name string, end moldau.Offset, err error) {
	const endDigits, epochDigits = 20, 10
	entries, err := fsys.ReadDir(dir)
	if err != nil {
		return "", 0, err
	}
	end = -1
	for _, e := range entries {
		stem, ok := strings.CutSuffix(e.Name(), checkpointSuffix)
		if !ok || len(stem) != endDigits+len("-")+epochDigits || stem[endDigits] != '-' {
			continue
		}
		at, err := strconv.ParseInt(stem[:endDigits], 10, 64)
		if err == nil && moldau.Offset(at) > end {
			name = e.Name()
			end = moldau.Offset(at)
		}
	}
	return name, end, nil
}

// readLog applies the records of the log from c.end on.
func (c *sourceCluster) readLog(fsys env.FS, dir string, clean bool) error {
	files, err := commitlog.LogFiles(fsys, dir)
	if err != nil {
		return err
	}
	var segments []commitlog.LogFile
	for _, f := range files {
		if f.Ext == commitlog.SegmentExt {
			segments = append(segments, f)
		}
	}
	if len(segments) == 0 && c.end == 0 {
		return fmt.Errorf("%s has neither a snapshot nor a log", dir)
	}
	for i, f := range segments {
		last := i == len(segments)-1
		if !last && segments[i+1].Base <= c.end {
			continue // covered by the snapshot
		}
		if f.Base > c.end {
			return fmt.Errorf("%s starts at offset %d, but the preceding metadata ends at %d: "+
				"a snapshot or segment is missing", f.Name, f.Base, c.end)
		}
		segment := commitlog.SegmentFile{Base: f.Base, Path: filepath.Join(dir, f.Name), Size: f.Info.Size()}
		mayBeTorn := last && !clean
		if err := c.readSegment(fsys, segment, mayBeTorn); err != nil {
			return fmt.Errorf("read %s: %w", segment.Path, err)
		}
	}
	// Apache Kafka writes a producer snapshot at the log end offset when it rolls or closes the log.
	for _, f := range files {
		if f.Ext == commitlog.SnapshotExt && f.Base > c.end {
			return fmt.Errorf("%s ends at offset %d, but %s shows that it was longer: %w",
				dir, c.end, f.Name, errCorruptMetadata)
		}
	}
	return nil
}

// errCorruptMetadata means that records of the metadata log are unreadable or missing, and that a
// torn write does not explain it.
var errCorruptMetadata = errors.New("committed topics, ACLs or configs may be lost; restore the metadata log " +
	"from a backup or another node, or let Apache Kafka recover it, check the metadata and stop Kafka cleanly")

// readSegment applies the records of a segment from c.end on.
func (c *sourceCluster) readSegment(fsys env.FS, s commitlog.SegmentFile, mayBeTorn bool) error {
	f, err := fsys.OpenRead(s.Path)
	if err != nil {
		return err
	}
	defer f.Close()
	from := c.end
	next := s.Base
	pos, walkErr := commitlog.Walk(f, 0, s.Size, func(pos int64, b record.Batch) error {
		// The CRC does not cover the base offset, and readBatch would skip a batch with a low one.
		if b.BaseOffset() < next {
			return fmt.Errorf("byte %d: offset %d is below the expected offset %d: %w",
				pos, b.BaseOffset(), next, errCorruptMetadata)
		}
		next = b.LastOffset() + 1
		return c.readBatch(b, from)
	})
	if !errors.Is(walkErr, commitlog.ErrInvalidBatch) {
		return walkErr
	}
	switch {
	case !mayBeTorn:
	case next < from && !c.isObserver: // a voter has synced what its snapshot covers
	case next < from:
		// A node that is only a broker syncs its snapshots but not its appends, so a power loss can
		// damage any part of the log that the snapshot replaces.
		end, err := validEnd(f, s)
		if err != nil {
			return err
		}
		c.tornBelowSnapshot = end <= from
	default:
		c.torn, err = isTornWrite(f, s, commitlog.CorruptRange{From: pos, Offset: next})
		if err != nil {
			return err
		}
	}
	if c.torn || c.tornBelowSnapshot {
		return nil
	}
	return fmt.Errorf("%w: %w", walkErr, errCorruptMetadata)
}

// readSnapshot applies the records of a snapshot.
func (c *sourceCluster) readSnapshot(fsys env.FS, path string) error {
	f, err := fsys.OpenRead(path)
	if err != nil {
		return err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return err
	}
	_, err = commitlog.Walk(f, 0, size, func(_ int64, b record.Batch) error { return c.readBatch(b, 0 /* from */) })
	if err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}

func (c *sourceCluster) readBatch(b record.Batch, from moldau.Offset) error {
	if b.LastOffset() < from {
		return nil
	}
	for r, err := range b.Records(&c.codecs) {
		switch {
		case err != nil:
			return err
		case r.Offset < from:
			continue
		case b.IsControl():
			c.readControl(r)
			continue
		}
		rec, err := schema.DecodeApache(r.Value)
		if err != nil {
			return fmt.Errorf("record at offset %d: %w; the directory may have been written by an Apache Kafka "+
				"release newer than 4.4", r.Offset, err)
		}
		c.replay(rec)
	}
	c.end = max(c.end, b.LastOffset()+1)
	c.image, _ = c.image.Apply(c.end-1, b.LeaderEpoch(), c.batch)
	c.batch = nil
	return nil
}

// votersRecord is the type of the control record that lists the voters (KIP-853).
const votersRecord = 6

// readControl extracts the number of voters from a voters record and ignores other control records.
func (c *sourceCluster) readControl(r record.Record) {
	// The key is an int16 version and an int16 type. The value is an int16 version and a compact
	// array, whose length plus one is a varint: a single byte if it is below 0x80.
	if len(r.Key) < 4 || r.Key[3] != votersRecord || len(r.Value) < 3 {
		return
	}
	c.isObserver = false // the quorum is dynamic, so an unreadable record may have added the node
	if n := int(r.Value[2]); n > 0 && n < 0x80 {
		c.voters = n - 1
	}
}

// readVoters reads from quorum-state the number of voters, and whether node is one. A static quorum
// lists them there and not in the log.
func (c *sourceCluster) readVoters(fsys env.FS, dir string, node ident.BrokerID) error {
	b, err := env.ReadFile(fsys, filepath.Join(dir, quorumState), 1<<20 /* max bytes */)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	type voter struct{ VoterID ident.BrokerID }
	var state struct{ CurrentVoters []voter }
	if err := json.Unmarshal(b, &state); err != nil {
		return fmt.Errorf("read %s: %w", filepath.Join(dir, quorumState), err)
	}
	c.voters = len(state.CurrentVoters)
	c.isObserver = c.voters > 0 && !slices.Contains(state.CurrentVoters, voter{node})
	return nil
}

// replay applies a record, or buffers it until its metadata transaction ends (KIP-868).
func (c *sourceCluster) replay(rec schema.Record) {
	// A Boundary is a record that begins, ends or aborts a transaction. Others take the default
	// case.
	switch boundary, _ := rec.(schema.Boundary); schema.Type(boundary) {
	case schema.BeginTransactionType:
		c.pending = []schema.Record{}
	case schema.AbortTransactionType:
		c.pending = nil
	case schema.EndTransactionType:
		recs := c.pending
		c.pending = nil
		for _, r := range recs {
			c.apply(r)
		}
	default:
		if c.pending != nil {
			c.pending = append(c.pending, rec)
			return
		}
		c.apply(rec)
	}
}

// apply applies one committed record. Broker registrations are kept out of the image: in Moldau
// they bump leader epochs implicitly, whereas Apache Kafka logs each bump as a separate record.
func (c *sourceCluster) apply(rec schema.Record) {
	switch r := rec.(type) {
	case *schema.RegisterBroker:
		c.brokers[r.Broker] = true
	case *schema.UnregisterBroker:
		delete(c.brokers, r.Broker)
	case *schema.DelegationToken:
		c.tokens[r.ID] = r
	case *schema.RemoveDelegationToken:
		delete(c.tokens, r.ID)
	case *schema.ClearELR:
		// c.image lacks the earlier records of this batch. The position of the copy is not used.
		current, _ := c.image.Apply(c.end, 0 /* epoch */, c.batch)
		for t := range current.Topics() {
			if r.Topic == "" || r.Topic == t.Name {
				c.clearELR(t)
			}
		}
	default:
		c.batch = append(c.batch, rec)
	}
}

// clearELR empties the ELR and the last known ELR of a topic's partitions.
func (c *sourceCluster) clearELR(t *metadata.Topic) {
	for i, p := range t.Partitions {
		state := p.ReassignmentAndELR()
		if len(state.ELR) == 0 && len(state.LastKnownELR) == 0 {
			continue
		}
		change := schema.NewPartitionChange()
		change.TopicID = t.ID
		change.Partition = int32(i)
		change.ELR = []ident.BrokerID{}
		change.LastKnownELR = []ident.BrokerID{}
		c.batch = append(c.batch, change)
	}
}
