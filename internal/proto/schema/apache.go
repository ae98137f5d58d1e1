package schema

import (
	"errors"
	"fmt"
)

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
	clearELRType:             func() Record { return new(ClearELR) },
	unregisterControllerType: func() Record { return new(NoOp) }, // registrations of controllers are not imported
}

// DecodeApache is like Decode, but also accepts the record types that only Apache Kafka writes. It
// reads the fields only of a ClearELR. It returns the same errors as Decode.
func DecodeApache(value []byte) (Record, error) {
	r, err := Decode(value)
	if !errors.Is(err, ErrVersion) { // ErrVersion: the type or the version is unknown
		return r, err
	}
	c := codec{buf: value}
	frame := c.uvarint()
	typ := Type(c.uvarint())
	c.uvarint() // the version does not matter, because at most the first field is read
	newRecord, ok := apacheOnlyTypes[typ]
	if c.failed || frame != frameVersion || !ok {
		return nil, err
	}
	r = newRecord()
	if clearing, ok := r.(*ClearELR); ok {
		c.string(&clearing.Topic)
	}
	if c.failed {
		return nil, fmt.Errorf("%w: a record of type %d is truncated", ErrCorrupt, typ)
	}
	return r, nil
}

// ClearELR empties the eligible leader replicas of the partitions of a topic. Kafka writes it when
// min.insync.replicas changes, after which those replicas may lack committed records (KIP-966).
type ClearELR struct {
	Topic string // empty for all topics
}

// Type returns the type of Kafka's ClearElrRecord.
func (*ClearELR) Type() Type { return clearELRType }

func (r *ClearELR) fields(c *codec) { c.string(&r.Topic) }

// Boundary begins, ends or aborts a metadata transaction, whose records apply atomically (KIP-868).
type Boundary Type

// Type returns the type of the boundary record.
func (b Boundary) Type() Type { return Type(b) }

func (Boundary) fields(*codec) {}
