package txn

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Record is a record of __transaction_state: all of a transactional id, as Kafka writes it (C-2); a nil Value forgets it.
type Record struct {
	ID    string
	Value *kmsg.TxnMetadataValue
}

// Versions of key and value, Kafka's. A value of version 0, of a Kafka before 3.5, can be read too.
const (
	keyVersion   = 0
	valueVersion = 1
)

// AppendKey implements rsm.Record.
func (r Record) AppendKey(dst []byte) []byte {
	k := kmsg.TxnMetadataKey{Version: keyVersion, TransactionalID: r.ID}
	return k.AppendTo(dst)
}

// AppendValue implements rsm.Record.
func (r Record) AppendValue(dst []byte) []byte {
	if r.Value == nil {
		return dst
	}
	return r.Value.AppendTo(dst)
}

// Decode reads a record of __transaction_state; what it keeps is its own. known is false for a key of another version, which
// is no error: a newer Kafka may write some. Of a value that cannot be read the error comes with a record that forgets the id: what it
// decided is not known, and an older record could end a transaction in the other way. Its partitions then wait for somebody who says how.
func Decode(key, value []byte) (r Record, known bool, err error) {
	if len(key) < 2 {
		return r, false, fmt.Errorf("a key of %d bytes, which has no version", len(key))
	}
	if binary.BigEndian.Uint16(key) != keyVersion {
		return r, false, nil
	}
	var k kmsg.TxnMetadataKey
	if err := k.ReadFrom(key); err != nil {
		return r, false, fmt.Errorf("key of a transactional id: %w", err)
	}
	r.ID = k.TransactionalID
	if value == nil {
		return r, true, nil
	}
	v := kmsg.NewTxnMetadataValue()
	if err := v.ReadFrom(bytes.Clone(value)); err != nil { // it may keep parts of what it reads
		return r, true, fmt.Errorf("transactional id %q: %w", r.ID, err)
	}
	if v.State < Empty || v.State > CompleteAbort {
		return r, true, fmt.Errorf("transactional id %q: a state %d, which is never written", r.ID, v.State)
	}
	r.Value = &v
	return r, true, nil
}
