package schemaformat

import (
	"time"
)

// TimeUnit says what a number counts. It is zero if that is unknown.
type TimeUnit struct {
	Length time.Duration
	// IsSinceEpoch is true for a date or a timestamp, and false for a time of day or an interval.
	IsSinceEpoch bool
	IsUTC        bool // the number is an instant, and not the reading of a local clock
}

// TimeUnitOf returns the unit of a logical type of Debezium, Kafka Connect or Avro.
// The JSON of an Avro value has a number only where ISO 8601 has no text, as after the year 9999.
func TimeUnitOf(name string) TimeUnit {
	switch name {
	case "io.debezium.time.Date", "org.apache.kafka.connect.data.Date", "date":
		return TimeUnit{Length: 24 * time.Hour, IsSinceEpoch: true}
	case "io.debezium.time.Timestamp", "org.apache.kafka.connect.data.Timestamp":
		return TimeUnit{Length: time.Millisecond, IsSinceEpoch: true}
	case "timestamp-micros":
		return TimeUnit{Length: time.Microsecond, IsSinceEpoch: true, IsUTC: true}
	case "io.debezium.time.MicroTimestamp", "local-timestamp-micros":
		return TimeUnit{Length: time.Microsecond, IsSinceEpoch: true}
	case "io.debezium.time.NanoTimestamp":
		return TimeUnit{Length: time.Nanosecond, IsSinceEpoch: true}
	case "io.debezium.time.Time", "org.apache.kafka.connect.data.Time":
		return TimeUnit{Length: time.Millisecond}
	case "io.debezium.time.MicroTime", "io.debezium.time.MicroDuration", "time-micros":
		return TimeUnit{Length: time.Microsecond}
	case "io.debezium.time.NanoTime", "io.debezium.time.NanoDuration":
		return TimeUnit{Length: time.Nanosecond}
	}
	return TimeUnit{}
}
