package postgres

// The headers of a source's records. Those that name fields are JSON, also if the records are Avro.
const (
	// OperationHeader is a letter that tells why the record was written.
	OperationHeader = "pg.op"
	// PositionHeader has the WAL position (LSN) of the commit or the copy, ":", and the change's number.
	PositionHeader = "pg.position"
	// SinceHeader is on the records of a resync or a TRUNCATE. It has the offset in the partition at
	// which that began. When it ends, each key that was live has a record from that offset on.
	SinceHeader = "pg.since"
	// OmittedHeader is an array of the fields whose large values PostgreSQL has not sent, and which
	// the table no longer has: a later change has replaced them, or the column is gone. They have not
	// changed in this record.
	OmittedHeader = "pg.omitted"
	// ExactHeader is an object with PostgreSQL's text of each field whose value does not fit its
	// Avro logical type, such as {"ends":"infinity"}.
	ExactHeader = "pg.exact"
	// TypesHeader is an object with the type of each field, such as {"name":"character varying(20)"}.
	// The first JSON row in each partition has it after a start or a change of the columns.
	TypesHeader = "pg.types"
)

// OperationRekey marks the tombstone of a key whose row lives on under a key of another form.
const OperationRekey = 'k'
