package source

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pglogrepl"
)

// pgoutput is PostgreSQL's format for logical replication. Its messages are parsed in place here,
// because the library pglogrepl allocates for each value. See "Logical Replication Message Formats"
// in PostgreSQL's manual.

var errMalformed = errors.New("PostgreSQL has sent a malformed replication message")

// postgresEpochMicros is 2000-01-01 in Unix time.
const postgresEpochMicros = 946_684_800_000_000

// A row has the text form of each column, or nil for NULL. It borrows the connection's buffer.
type row [][]byte

func (r row) clone() row {
	cloned := slices.Clone(r)
	for i, value := range r {
		cloned[i] = bytes.Clone(value)
	}
	return cloned
}

// A cursor reads the fields of a message. After the end it returns zeros and sets isShort.
type cursor struct {
	rest    []byte
	isShort bool
}

func (c *cursor) take(n int) []byte {
	if n < 0 || n > len(c.rest) {
		c.isShort = true
		c.rest = nil
		return nil
	}
	field := c.rest[:n:n]
	c.rest = c.rest[n:]
	return field
}

func (c *cursor) unsigned(size int) uint64 {
	var padded [8]byte
	copy(padded[8-size:], c.take(size))
	return binary.BigEndian.Uint64(padded[:])
}

func (c *cursor) byte() byte         { return byte(c.unsigned(1)) }
func (c *cursor) uint16() int        { return int(c.unsigned(2)) }
func (c *cursor) uint32() uint32     { return uint32(c.unsigned(4)) }
func (c *cursor) lsn() pglogrepl.LSN { return pglogrepl.LSN(c.unsigned(8)) }
func (c *cursor) time() time.Time    { return time.UnixMicro(int64(c.unsigned(8)) + postgresEpochMicros) }

func (c *cursor) string() string {
	text := c.take(bytes.IndexByte(c.rest, 0))
	c.take(1)
	return string(text)
}

func (c *cursor) err() error {
	if c.isShort {
		return errMalformed
	}
	return nil
}

// messageKind reads the start of a message: the ID of a keepalive, or else the kind of pgoutput's message.
func (c *cursor) messageKind() byte {
	if id := c.byte(); id == pglogrepl.PrimaryKeepaliveMessageByteID {
		return id
	}
	c.take(3 * 8) // two LSNs and a time, which say nothing about the order of changes
	return c.byte()
}

// A relation is a Relation message: the columns of the changes that follow it.
type relation struct {
	oid     uint32
	name    TableName
	columns []column // with only their names and types
	key     []string // the columns of the replica identity, unless that is FULL
}

func (c *cursor) relation() (relation, error) {
	r := relation{oid: c.uint32(), name: TableName{Schema: c.string(), Table: c.string()}}
	isFull := string(c.byte()) == identityFull
	for n := c.uint16(); n > 0 && !c.isShort; n-- {
		isInIdentity := c.byte()&1 != 0
		name := c.string()
		declared := declaredType{Type: c.uint32(), Modifier: int32(c.uint32())}
		r.columns = append(r.columns, column{Name: name, declaredType: declared})
		if isInIdentity && !isFull {
			r.key = append(r.key, name)
		}
	}
	return r, c.err()
}

// tuple appends the columns for which isKept is true to into. A large value that an update has not
// changed is taken from old, or else is omittedValue.
func (c *cursor) tuple(into row, isKept []bool, old row) (row, error) {
	if c.uint16() != len(isKept) {
		return nil, errMalformed
	}
	for _, keep := range isKept {
		var value []byte
		switch c.byte() {
		case 'n': // NULL
		case 't': // text
			value = c.take(int(c.uint32()))
		case 'u': // an unchanged large value, which is not sent
			// The value cannot be NULL, so a nil in old means that the old row lacks this column
			// too.
			if keep && old != nil && old[len(into)] != nil {
				value = old[len(into)]
			} else {
				value = []byte(omittedValue)
			}
		default:
			return nil, errMalformed
		}
		if keep {
			into = append(into, value)
		}
	}
	return into, c.err()
}
