package offsetmeta

import "github.com/moldau/moldau/internal/proto/streamstopic"

// AcceptanceEntry names the entry of accepted metadata that has the negated time of AcceptAt. Before that, it had
// the generation of the offset's copies, which is positive. The metadata may have no room for another entry.
func AcceptanceEntry() string { return acceptedPrefix + HashStore(streamstopic.OffsetCopiesStore) }

// AcceptAt is like Accept, and notes the time if the application copies its offsets. The application thus notices
// if the result is restored after it has continued from there.
func AcceptAt(metadata string, unixMillis int64) string {
	return replaceValues(Accept(metadata), func(name string, value uint64) uint64 {
		if name == AcceptanceEntry() {
			return uint64(-unixMillis)
		}
		return value
	})
}
