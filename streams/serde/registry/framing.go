package registry

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"uuid"

	"github.com/moldau/moldau/streams/serde"
)

// schemaID identifies a schema by number or by GUID.
type schemaID struct {
	number uint32
	isGUID bool
	guid   [16]byte
}

func (id schemaID) String() string {
	if id.isGUID {
		return uuid.UUID(id.guid).String()
	}
	return strconv.FormatUint(uint64(id.number), 10)
}

// isValid reports whether a registry can have the ID. Its numbers are positive and signed.
func (id schemaID) isValid() bool { return id.isGUID || int32(id.number) > 0 }

// parseSchemaID is the inverse of String.
func parseSchemaID(text string) (schemaID, error) {
	if guid, err := serde.UUID[[16]byte]().Decode([]byte(text)); err == nil {
		return schemaID{isGUID: true, guid: guid}, nil
	}
	number, err := strconv.ParseUint(text, 10, 31) // 31 bits, so that it is a positive int32
	if err != nil || number == 0 {
		return schemaID{}, fmt.Errorf("the schema ID %.40q is neither a positive number nor a GUID", text)
	}
	return schemaID{number: uint32(number)}, nil
}

func (id schemaID) appendPrefix(dst []byte) []byte {
	if id.isGUID {
		return append(append(dst, magicGUID), id.guid[:]...)
	}
	return appendPrefix(dst, int(id.number))
}

// The first byte of a prefix or header says which kind of ID follows.
const (
	magicNumber = 0
	magicGUID   = 1
)

func appendPrefix(dst []byte, id int) []byte {
	return binary.BigEndian.AppendUint32(append(dst, magicNumber), uint32(id))
}

// idHeader returns the key of the header that may identify the schema.
func idHeader(c serde.Context) string {
	if c.Key {
		return "__key_schema_id"
	}
	return "__value_schema_id"
}

var errNoSchemaID = errors.New("the data was not written by a schema registry serde: it has no schema ID " +
	"in a prefix or a header")

// cutSchemaID returns the schema ID of a key or value, and its payload. Protobuf's message indexes
// count as part of the payload, also if they follow the ID in a header.
func cutSchemaID(c serde.Context, b []byte) (id schemaID, payload []byte, err error) {
	header, _ := c.Headers.Get(idHeader(c))
	if header == nil {
		return cutPrefix(b)
	}
	id, indexes, err := cutPrefix(header)
	if len(indexes) > 0 {
		b = slices.Concat(indexes, b)
	}
	return id, b, err
}

// cutPrefix reads a magic byte, and then a number of 4 bytes or a GUID of 16.
func cutPrefix(b []byte) (id schemaID, rest []byte, err error) {
	switch {
	case len(b) >= 1+4 && b[0] == magicNumber:
		return schemaID{number: binary.BigEndian.Uint32(b[1:])}, b[1+4:], nil
	case len(b) >= 1+16 && b[0] == magicGUID:
		return schemaID{isGUID: true, guid: [16]byte(b[1:])}, b[1+16:], nil
	}
	return id, nil, errNoSchemaID
}
