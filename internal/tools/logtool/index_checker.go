package logtool

import (
	"fmt"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// indexChecker compares the offset and time indexes of a segment with its batches, in order.
type indexChecker struct {
	offsets         []commitlog.IndexEntry
	times           []commitlog.TimeEntry
	offsetReadErr   string // why the index is unreadable
	timeReadErr     string
	offsetMismatch  string // the first wrong entry, or ""
	timeMismatch    string
	nextOffsetEntry int // the first entry that has not been compared yet
	nextTimeEntry   int
	highest         moldau.Timestamp // maximum record timestamp so far
	highestEmpty    moldau.Timestamp // of batches emptied by compaction, which Apache Kafka indexes
}

func newIndexChecker(fsys env.FS, s commitlog.SegmentFile) *indexChecker {
	prefix := strings.TrimSuffix(s.Path, commitlog.SegmentExt)
	c := &indexChecker{highest: moldau.NoTimestamp, highestEmpty: moldau.NoTimestamp}
	var err error
	if c.offsets, err = commitlog.ReadIndex(fsys, prefix+commitlog.IndexExt); err != nil {
		c.offsetReadErr = err.Error()
	}
	if c.times, err = commitlog.ReadTimeIndex(fsys, prefix+commitlog.TimeIndexExt); err != nil {
		c.timeReadErr = err.Error()
	}
	return c
}

// observe checks the index entries up to the batch b, which begins at byte pos of the segment.
func (c *indexChecker) observe(pos int64, b record.Batch) {
	for ; c.nextOffsetEntry < len(c.offsets) && c.offsets[c.nextOffsetEntry].Position <= pos; c.nextOffsetEntry++ {
		e := c.offsets[c.nextOffsetEntry]
		// Older releases of Apache Kafka index an append of several batches by its last offset and
		// its first position. Such an entry counts as a mismatch too, although it does no harm.
		if c.offsetMismatch == "" && (e.Position < pos || e.Offset != b.LastOffset()) {
			c.offsetMismatch = fmt.Sprintf("entry %d maps offset %d to byte %d, "+
				"where no batch with that last offset begins", c.nextOffsetEntry, e.Offset, e.Position)
		}
	}
	if b.Count() > 0 {
		c.highest = max(c.highest, b.MaxTimestamp())
	} else {
		c.highestEmpty = max(c.highestEmpty, b.MaxTimestamp())
	}
	for ; c.nextTimeEntry < len(c.times) && c.times[c.nextTimeEntry].Offset <= b.LastOffset(); c.nextTimeEntry++ {
		e := c.times[c.nextTimeEntry]
		if c.timeMismatch == "" && e.Timestamp != c.highest && e.Timestamp != max(c.highest, c.highestEmpty) {
			c.timeMismatch = fmt.Sprintf("entry %d says that the maximum timestamp up to offset %d is %d, but it is %d",
				c.nextTimeEntry, e.Offset, e.Timestamp, c.highest)
		}
	}
}

func (c *indexChecker) offsetProblem() string {
	switch {
	case c.offsetReadErr != "":
		return c.offsetReadErr
	case c.offsetMismatch == "" && c.nextOffsetEntry < len(c.offsets):
		return fmt.Sprintf("entry %d points past the end of the segment", c.nextOffsetEntry)
	}
	return c.offsetMismatch
}

func (c *indexChecker) timeProblem() string {
	switch {
	case c.timeReadErr != "":
		return c.timeReadErr
	case c.timeMismatch == "" && c.nextTimeEntry < len(c.times):
		return fmt.Sprintf("entry %d has an offset past the end of the segment", c.nextTimeEntry)
	}
	return c.timeMismatch
}
