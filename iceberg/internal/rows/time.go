package rows

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/apache/iceberg-go"

	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/kit/timetext"
)

const (
	day          = 24 * time.Hour
	microsPerDay = int64(day / time.Microsecond)
	// Readers fail outside the years 1 to 9999.
	firstDay, lastDay = -719_162, 2_932_896
	firstMicros       = firstDay * microsPerDay
	lastMicros        = (lastDay+1)*microsPerDay - 1
	// From 2100 on, days are more likely a month such as 202701, and seconds are milliseconds before 1973.
	plausibleMicrosMax = 47_482 * microsPerDay
)

// connectShape returns the column for a logical type of Debezium or Kafka Connect, or nil.
func connectShape(name string) *shape {
	s := &shape{kind: primitiveKind, unit: timetext.UnitOf(name)}
	switch {
	case name == "io.debezium.time.ZonedTimestamp":
		s.primitive = iceberg.TimestampTzType{}
	case s.unit.Length == 0 || !strings.Contains(name, ".") || strings.HasSuffix(name, "Duration"):
		return nil
	case s.unit.Length == day:
		s.primitive = iceberg.DateType{}
	case s.unit.IsSinceEpoch:
		s.primitive = iceberg.TimestampType{}
	default:
		s.primitive = iceberg.StringType{} // like Avro's times of day
	}
	return s
}

// timeRank orders the temporal types, each of which holds the values of the lower ones. It is 0 for others.
func (s *shape) timeRank() int {
	types := []iceberg.Type{iceberg.DateType{}, iceberg.TimestampType{}, iceberg.TimestampTzType{}}
	return 1 + slices.IndexFunc(types, s.is)
}

func (s *shape) isTimeOfDay() bool { return s != nil && s.unit.Length != 0 && !s.unit.IsSinceEpoch }

func formatTimeOfDay(text string, unit time.Duration) (string, bool) {
	n, err := strconv.ParseInt(text, 10, 64)
	d := time.Duration(n) * unit
	sign := ""
	if d < 0 { // MySQL's TIME can be negative, and longer than a day
		sign, d = "-", -d
	}
	rest := time.Time{}.Add(d).Format("04:05.999999999")
	return fmt.Sprintf("%s%02d:%s", sign, int64(d.Hours()), rest), err == nil
}

// parseTime returns the value for a date or a timestamp column. source may be nil. It drops nanoseconds,
// which version 2 of Iceberg cannot hold.
func parseTime(column, source *shape, text string) (value int64, ok bool) {
	isDate := column.is(iceberg.DateType{})
	isNumber := strings.LastIndexByte(text, '-') <= 0 // as text, a time has dashes within
	var micros int64
	switch {
	case text == "infinity":
		micros, ok = lastMicros, true
	case text == "-infinity":
		micros, ok = firstMicros, true
	case !isNumber && source.timeRank() > 0: // a date or a local time counts as UTC
		micros, ok = parseISO(source, text)
		if !ok {
			micros, ok = parseISO(column, text)
		}
	case !isNumber:
		micros, ok = parseISO(column, text)
	case source.timeRank() > 0 && (source.unit.Length != 0 || !source.isLoose):
		micros, ok = parseCount(text, source.unit.Length)
	case isDate:
		micros, ok = parseCount(text, day)
		if !ok || micros >= plausibleMicrosMax {
			micros, ok = parseCount(text, time.Millisecond) // it must be a midnight, which a count of days is not
		}
	default:
		micros, ok = parseEpoch(text)
	}
	if isDate {
		return micros / microsPerDay, ok && (micros%microsPerDay == 0 || micros == lastMicros)
	}
	return micros, ok
}

func parseISO(form *shape, text string) (micros int64, ok bool) {
	if len(text) == len(time.DateOnly) || form.is(iceberg.DateType{}) {
		t, err := time.Parse(time.DateOnly, text)
		return t.UnixMicro(), err == nil
	}
	zones := []string{"", "Z", "+00:00", "+0000", "+00"}
	if form.is(iceberg.TimestampTzType{}) {
		zones = []string{"Z07:00", "Z0700", "Z07"}
	}
	if form.isLoose { // few producers check the format of a JSON Schema
		zones = append(zones, "")
	}
	text = strings.Replace(text, " ", "T", 1)
	for _, layout := range []string{"2006-01-02T15:04:05", "2006-01-02T15:04"} {
		for _, zone := range zones {
			if t, err := time.Parse(layout+zone, text); err == nil {
				return t.UnixMicro(), true
			}
		}
	}
	return 0, false
}

// parseCount reads a number of units since 1970. Debezium's infinities become the first and the last time.
func parseCount(text string, unit time.Duration) (micros int64, ok bool) {
	n, err := strconv.ParseInt(text, 10, 64)
	switch {
	case err != nil || unit == 0:
		return 0, false
	case n >= connector.DebeziumInfiniteMillis, unit == day && n == connector.DebeziumInfiniteDate:
		return lastMicros, true
	case n <= connector.DebeziumMinusInfiniteMillis, unit == day && n == connector.DebeziumMinusInfiniteDate:
		return firstMicros, true
	case unit == time.Nanosecond:
		return time.Unix(0, n).UnixMicro(), true
	}
	factor := unit.Microseconds()
	return n * factor, firstMicros/factor <= n && n <= lastMicros/factor
}

// parseEpoch reads seconds, milliseconds, microseconds or nanoseconds since 1970, which may have a
// fraction. It takes the only unit that gives a year from 1973 to 5138, or else milliseconds, in which
// Java and JavaScript write birth dates.
func parseEpoch(text string) (micros int64, ok bool) {
	const places, secondsDigitsMin, secondsDigitsMax, microsPlaces = 18, 9, 11, 6
	digits, ok := shiftPoint(text, places)
	whole := len(digits) - places
	if !ok || whole > secondsDigitsMax+9 {
		return 0, false
	}
	if digits[0] == '-' || whole < secondsDigitsMin {
		return parseEarlyMillis(text)
	}
	secondsDigits := secondsDigitsMin + (whole-secondsDigitsMin)%3
	micros, err := strconv.ParseInt(digits[:secondsDigits+microsPlaces], 10, 64)
	isSeconds := whole <= secondsDigitsMax
	if isSeconds && micros >= plausibleMicrosMax {
		micros, ok = parseEarlyMillis(text)
		meansNever := whole < secondsDigitsMax && micros%1e6 != 0 // such as 4294967295 or 9999999999 seconds
		return micros, ok && !meansNever
	}
	return micros, err == nil
}

// parseEarlyMillis reads milliseconds from before March 1973. Within 47 days of 1970, the number may as
// well be seconds, or a date such as 20270131. It then accepts only a midnight in UTC.
func parseEarlyMillis(text string) (micros int64, ok bool) {
	const ambiguousMillis = plausibleMicrosMax / 1e6
	millis, ok := parseInteger(text, 64)
	isAmbiguous := -ambiguousMillis < millis && millis < ambiguousMillis
	isInRange := firstMicros/1000 <= millis && millis <= lastMicros/1000
	micros = millis * 1000
	return micros, ok && isInRange && (!isAmbiguous || micros%microsPerDay == 0)
}
