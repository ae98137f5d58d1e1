package timetext

import (
	"fmt"
	"time"
)

// Unit says what a number counts. It is zero if that is unknown.
type Unit struct {
	Length time.Duration
	// IsSinceEpoch is true for a date or a timestamp, and false for a time of day or an interval.
	IsSinceEpoch bool
	IsUTC        bool // the number is an instant, and not the reading of a local clock
}

// UnitOf returns the unit of a logical type of Debezium, Kafka Connect or Avro.
// The JSON of an Avro value has a number only where ISO 8601 has no text, as after the year 9999.
func UnitOf(name string) Unit {
	switch name {
	case "io.debezium.time.Date", "org.apache.kafka.connect.data.Date", "date":
		return Unit{Length: 24 * time.Hour, IsSinceEpoch: true}
	case "io.debezium.time.Timestamp", "org.apache.kafka.connect.data.Timestamp":
		return Unit{Length: time.Millisecond, IsSinceEpoch: true}
	case "timestamp-micros":
		return Unit{Length: time.Microsecond, IsSinceEpoch: true, IsUTC: true}
	case "io.debezium.time.MicroTimestamp", "local-timestamp-micros":
		return Unit{Length: time.Microsecond, IsSinceEpoch: true}
	case "io.debezium.time.NanoTimestamp":
		return Unit{Length: time.Nanosecond, IsSinceEpoch: true}
	case "io.debezium.time.Time", "org.apache.kafka.connect.data.Time":
		return Unit{Length: time.Millisecond}
	case "io.debezium.time.MicroTime", "io.debezium.time.MicroDuration", "time-micros":
		return Unit{Length: time.Microsecond}
	case "io.debezium.time.NanoTime", "io.debezium.time.NanoDuration":
		return Unit{Length: time.Nanosecond}
	}
	return Unit{}
}

// CheckUnixNumber fails if a number is unlikely to count units since 1970, which must be at most a second.
func CheckUnixNumber(text string, n float64, unit time.Duration) error {
	const earliestSeconds, latestSeconds = 1e8, 9e9 // in 1973 and 2255
	const compact = "20060102150405"
	if len(text) == len(compact) || len(text) == len(compact)-len("05") {
		if date, err := time.Parse(compact[:len(text)], text); err == nil && date.Year()/100 == 20 {
			return fmt.Errorf("%.40s may be a date without separators; write it as in 2026-01-31 15:04", text)
		}
	}
	seconds := n * unit.Seconds()
	switch {
	case seconds < earliestSeconds:
		return fmt.Errorf("%.40s is too small for Unix %s", text, nameOf(unit))
	case seconds > latestSeconds:
		return fmt.Errorf("%.40s is too large for Unix %s", text, nameOf(unit))
	}
	return nil
}

func nameOf(unit time.Duration) string {
	names := map[time.Duration]string{time.Millisecond: "milli", time.Microsecond: "micro", time.Nanosecond: "nano"}
	return names[unit] + "seconds"
}
