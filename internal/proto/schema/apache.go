package schema

import "errors"

// The types of metadata records that only Apache Kafka's controllers write.
const (
	zkMigrationStateType     Type = 21
	BeginTransactionType     Type = 23
	EndTransactionType       Type = 24
	AbortTransactionType     Type = 25
	registerControllerType   Type = 27
	clearELRType             Type = 28
	unregisterControllerType Type = 29
)

// apacheOnlyTypes holds the types that DecodeApache accepts in addition to those that Moldau
// writes. A type whose content is not needed is decoded as a NoOp. Decode rejects them: Moldau
// never writes them, and silently skipping a record such as a transaction boundary would be unsafe.
var apacheOnlyTypes = map[Type]func() Record{
	zkMigrationStateType:     func() Record { return new(NoOp) }, // ZooKeeper migration ended with Kafka 3.9
	BeginTransactionType:     func() Record { return Boundary(BeginTransactionType) },
	EndTransactionType:       func() Record { return Boundary(EndTransactionType) },
	AbortTransactionType:     func() Record { return Boundary(AbortTransactionType) },
	registerControllerType:   func() Record { return new(NoOp) }, // controllers register again on every start
	clearELRType:             func() Record { return new(NoOp) }, // a single replica has no eligible leader replicas
	unregisterControllerType: func() Record { return new(NoOp) }, // registrations of controllers are not imported
}

// DecodeApache is like Decode, but also accepts the record types that only Apache Kafka writes. It
// ignores their fields. It returns the same errors as Decode.
func DecodeApache(value []byte) (Record, error) {
	r, err := Decode(value)
	if !errors.Is(err, ErrVersion) { // ErrVersion: the type or the version is unknown
		return r, err
	}
	c := codec{buf: value}
	frame := c.uvarint()
	typ := Type(c.uvarint())
	c.uvarint() // the version does not matter, because no field is read
	newRecord, ok := apacheOnlyTypes[typ]
	if c.failed || frame != frameVersion || !ok {
		return nil, err
	}
	return newRecord(), nil
}

// Boundary begins, ends or aborts a metadata transaction, whose records apply atomically (KIP-868).
type Boundary Type

// Type returns the type of the boundary record.
func (b Boundary) Type() Type { return Type(b) }

func (Boundary) fields(*codec) {}
