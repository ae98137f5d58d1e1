package offsetmeta

// TableEntry names an entry which shows that the application loads the offset's topic into a table.
const TableEntry = "~T"

// ResetTable is the metadata that a reset commits for such a topic, so that a second reset recognizes it
// too. Like that of other tools, it is not valid.
const ResetTable = "table"

// IsTable reports whether metadata has TableEntry or is ResetTable.
func IsTable(metadata string) bool {
	return metadata == ResetTable || hasEntry(metadata, func(name string, _ uint64) bool { return name == TableEntry })
}

// CaughtUpEntry names an entry with the wall-clock time at which a stored table was last up to date.
const CaughtUpEntry = "~R"

// AcceptedDeletions is the value of CaughtUpEntry after AcceptDeletedRows.
const AcceptedDeletions = -1

// AcceptDeletedRows returns metadata with which a table ignores the tombstones that compaction has removed
// from the offset's partition until the next start.
func AcceptDeletedRows(metadata string) string {
	if !HasMarker(metadata) { // such an offset is not checked
		return metadata
	}
	return setEntry(metadata, CaughtUpEntry, AcceptedDeletions)
}
