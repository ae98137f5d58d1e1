package taskrunner

import (
	"errors"
	"fmt"
	"time"

	"github.com/moldau/moldau"
)

// A Clock is the event time of an operator: its watermark minus the constant c.lag. If it takes a
// large step, the records that it has stepped over are late. This file remembers such steps in
// order to name them as the cause.

const (
	// minReportedJump is the smallest step of a clock that is named as the cause of late records.
	minReportedJump = moldau.Timestamp(5 * time.Second / time.Millisecond)
	// jumpLogInterval is the shortest time between two log messages about one operator.
	jumpLogInterval = moldau.Timestamp(time.Minute / time.Millisecond)
)

// clockJump is a large step of a Clock.
type clockJump struct {
	from, to moldau.Timestamp
	origin   moldau.TopicPartition // the input partition whose time it has moved to; zero if unknown
}

func (j clockJump) covers(at moldau.Timestamp) bool { return j.from <= at && at < j.to }

// moveTo sets the clock to now, if that is later. A large step replaces the remembered one if it
// ends at least that one's length after it. The smaller steps that follow a jump thus do not hide
// it at once, while records from the skipped time may still arrive.
func (c *Clock) moveTo(now moldau.Timestamp) {
	before := *c.now
	if now <= before {
		return
	}
	*c.now = now
	c.advanceDeletionTime() // the operator's store may now delete more expired entries
	isLarge := now-before >= minReportedJump && before != moldau.NoTimestamp
	isFarPastLastJump := now-c.jump.to >= c.jump.to-c.jump.from
	if isLarge && isFarPastLastJump {
		c.jump = clockJump{from: before, to: now, origin: c.watermark.origin(c.latest.Load())}
	}
}

// origin returns the input partition from whose time w derives, or zero. s may be nil.
func (w *watermark) origin(s *progressSnapshot) moldau.TopicPartition {
	if s == nil || len(w.inputs) == 0 {
		return moldau.TopicPartition{}
	}
	p := w.slowestInput()
	ofSource := s.sourceWatermarks[p.source.Flow]
	if !p.source.Internal && p.watermark > ofSource.watermark { // it has not waited for the poll
		return p.queue.TopicPartition
	}
	return ofSource.origin
}

// errWatermarkJump lists the remedies. Late is a method of the streams and tables of package
// streams, which returns the late records as a stream.
var errWatermarkJump = errors.New("if a partition is out of order, increase streams.Grace; " +
	"if timestamps that are too far ahead caused the jump, set " +
	"Config.MaxTimestampLead, and reset the application to take the watermark back; if a partition was idle, " +
	"increase Config.IdleTimeout; if RunToEnd closed the windows, use App.CatchUp; the method Late keeps such records")

// logJump reports that the current record is late because c has jumped over its timestamp.
func (d *DropCounters) logJump(c *Clock) {
	t := d.task
	next := d.nextJumpLog.Load()
	if int64(t.worker.now) < next {
		return
	}
	if !d.nextJumpLog.CompareAndSwap(next, int64(t.worker.now+jumpLogInterval)) {
		return
	}
	attrs := []any{
		"operator", d.node,
		"task", t.ID,
		"watermark_before", formatTime(c.jump.from + c.lag),
		"watermark_after", formatTime(c.jump.to + c.lag),
		"timestamp", formatTime(t.In.Time),
	}
	attrs = append(attrs, inputAttrs(t.In)...)
	if origin := c.jump.origin; origin.Topic != "" {
		attrs = append(attrs, "advanced_by", fmt.Sprintf("%s-%d", origin.Topic, origin.Partition))
	}
	t.worker.instance.log("records are late because the watermark jumped over them", errWatermarkJump, attrs...)
}
