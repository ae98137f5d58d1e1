package taskrunner

import (
	"context"
	"errors"
	"time"

	"github.com/moldau/moldau"
)

// A partition can be readable while no record can reach its readers. Its producers then buffer their
// records, so it looks idle. Such a write outage interrupts the observation of the input, as a
// partition without a leader does.

// writeCheckInterval is the shortest time between two checks, and the timeout of each.
const writeCheckInterval = 2 * time.Second

var (
	errUnderMinISR      = errors.New("it has fewer in-sync replicas than min.insync.replicas")
	errStalledFollowers = errors.New("a follower does not replicate its last records")
)

// writeOutageCheck looks for input partitions that cannot be written.
type writeOutageCheck struct {
	checkedAt time.Time
	// unreplicated has the high watermark of each partition whose log was longer at the last check.
	unreplicated map[moldau.TopicPartition]moldau.Offset

	outage   writeOutage // the result of the last check
	since    time.Time   // when consecutive checks began to find an outage
	isLogged bool
}

// writeOutage names one of the partitions that cannot be written. It is zero if there is none.
type writeOutage struct {
	partition moldau.TopicPartition
	cause     error
}

// hasWriteOutage reports whether an input partition of next cannot be written. previous may be nil.
func (pp *progressPoller) hasWriteOutage(ctx context.Context, previous, next *progressSnapshot) bool {
	i := pp.instance
	c := &pp.writes
	// Without a leader, the observation is interrupted anyway, and the check would only wait.
	isDue := next.at.Sub(c.checkedAt) >= writeCheckInterval && next.hasAllEnds()
	if isDue && !next.isAtRestSince(previous, &i.config) {
		c.checkedAt = next.at
		c.record(i, c.findOutage(ctx, i, next))
	}
	return c.outage.cause != nil
}

// isAtRestSince reports whether no watermark can advance, because all input had timed out in previous and
// has not grown. An idle application thus sends no further requests. previous may be nil.
func (s *progressSnapshot) isAtRestSince(previous *progressSnapshot, config *Config) bool {
	if previous == nil || config.advancesWhenIdle() {
		return false
	}
	for id := range s.inputPartitions() {
		before := previous.partitions[id]
		if !before.hasTimedOut || before.HighWatermark != s.partitions[id].HighWatermark {
			return false
		}
	}
	return true
}

// findOutage finds none if its requests fail, because brokers that always reject them must not stop time.
func (c *writeOutageCheck) findOutage(ctx context.Context, i *Instance, s *progressSnapshot) (found writeOutage) {
	var inputs []moldau.TopicPartition
	for id := range s.inputPartitions() {
		inputs = append(inputs, id)
	}
	if len(inputs) == 0 { // a pattern may match no topic
		return found
	}
	ctx, cancel := context.WithTimeout(ctx, writeCheckInterval)
	defer cancel()
	replication, err := i.cluster.Replication(ctx, inputs)
	if err != nil {
		return found
	}
	earlier := c.unreplicated
	c.unreplicated = make(map[moldau.TopicPartition]moldau.Offset)
	for _, id := range inputs {
		high := s.partitions[id].HighWatermark
		isUnreplicated := replication[id].LogEnd > high
		if isUnreplicated {
			c.unreplicated[id] = high
		}
		earlierHigh, wasUnreplicated := earlier[id]
		switch {
		case replication[id].IsUnderMinISR:
			found = writeOutage{id, errUnderMinISR}
		case isUnreplicated && wasUnreplicated && high == earlierHigh:
			found = writeOutage{id, errStalledFollowers}
		}
	}
	return found
}

// record keeps the result of a check. It logs an outage once that has lasted for the idle timeout.
func (c *writeOutageCheck) record(i *Instance, found writeOutage) {
	if c.outage.cause == nil {
		c.since = c.checkedAt
		c.isLogged = false
	}
	c.outage = found
	isLong := found.cause != nil && c.checkedAt.Sub(c.since) >= i.config.IdleTimeout
	if isLong && !c.isLogged {
		c.isLogged = true
		i.log("producers cannot write to an input partition; until they can, no partition becomes idle, "+
			"so windows may stay open", found.cause,
			"topic", found.partition.Topic, "partition", found.partition.Partition)
	}
}
