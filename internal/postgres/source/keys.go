package source

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/admin"
	"github.com/moldau/moldau/internal/postgres"
)

// A copy of a table writes a tombstone for each key in its topic, and then all its rows. The bytes
// of a key choose its partition. If a new copy gave a row other bytes, the row and the tombstone of
// its old key could be in different partitions, and a consumer could apply the tombstone last.
//
// Comparing keys cannot reveal that: if the topic has the key 1 and the table has 1.00, the type
// may have changed, or one row may have replaced another. So the types of the key columns are
// compared with those of the last copy. Only the start of a key, which has the schema ID or the
// name of the first column, is compared with a key in the topic.

const (
	deleteTopicHint = "delete the topic, and let its consumers start over"
	noOrderReason   = "so a row and the tombstone of its old key could be in different partitions, which have no order"

	// firstUserOID is the lowest OID of a type that is not built in.
	firstUserOID = 16384
)

// checkKeys returns a permanent error if a copy of the table could move its keys to other partitions.
func (s *session) checkKeys(ctx context.Context, t *table) error {
	topic, err := s.describeOwnTopic(ctx, t)
	if err != nil || !topic.canMoveKeys() {
		return err
	}
	if problem := t.changedKeyTypesProblem(topic, s.Encoding); problem != "" {
		return postgres.Stopf(deleteTopicHint, "%s", problem)
	}
	key, err := s.readOwnKey(ctx, topic)
	if err != nil || key == nil {
		return err
	}
	e, err := s.newEncoder(ctx, t, s.server.database.Name, t.Definition.Columns)
	if err != nil {
		return err
	}
	if !bytes.HasPrefix(key, e.keyPrefix) {
		return postgres.Stopf(deleteTopicHint,
			"the keys of the topic %s would get another schema ID, format or name, %s", t.topic, noOrderReason)
	}
	return nil
}

// readOwnKey returns a key that a source has written to a topic, or nil if there is none.
func (s *session) readOwnKey(ctx context.Context, topic *topicInfo) (key []byte, err error) {
	for p := 0; p < len(topic.ends) && key == nil; p++ {
		all := topic.offsets(p)
		err := s.kafka.admin.ReadCommittedRecords(ctx, topic.name, int32(p), all, func(r admin.Record) bool {
			if isOwnRow(r) {
				key = bytes.Clone(r.Key)
			}
			return key == nil
		})
		if err != nil {
			return nil, fmt.Errorf("read a key of the topic %s: %w", topic.name, err)
		}
	}
	return key, nil
}

// isOwnRow reports whether a source has encoded the key of a record. The tombstones with which it empties
// a topic can have the keys of other producers.
func isOwnRow(r admin.Record) bool {
	return slices.ContainsFunc(r.Headers, func(h moldau.Header) bool {
		return string(h.Key) == opHeader && string(h.Value) != string(opTruncate)
	})
}

func (t *topicInfo) canMoveKeys() bool { return len(t.ends) > 1 && !t.isEmpty() }

// changedKeyTypesProblem says why the types of the table's keys forbid a new copy to its topic, or
// returns "".
func (t *table) changedKeyTypesProblem(topic *topicInfo, encoding Encoding) string {
	form := t.Definition.describeKeyTypes(encoding)
	areBothKnown := t.KeyTypes != "" && form != ""
	if !topic.canMoveKeys() || !areBothKnown || form == t.KeyTypes {
		return ""
	}
	return fmt.Sprintf("the keys of the topic %s would change from %s to %s, %s",
		t.topic, t.KeyTypes, form, noOrderReason)
}

// describeKeyTypes says how the types of the primary key are written. It is empty if there is no
// usable key.
func (d *definition) describeKeyTypes(encoding Encoding) string {
	if d == nil || d.Key == nil || slices.Contains(d.keyIndexes(), -1) {
		return ""
	}
	var columns []string
	for _, i := range d.keyIndexes() {
		c := d.Columns[i]
		form := c.Name + " " + c.baseForm(encoding) + c.modifierForm()
		if c.HasMilliseconds && encoding == Debezium {
			form += " in milliseconds"
		}
		if c.IsArray {
			form += " array"
		}
		columns = append(columns, form)
	}
	return fmt.Sprintf("%s (%s)", encoding, strings.Join(columns, ", "))
}

// baseForm is the same for two types only if they are known to be written alike.
func (c *column) baseForm(encoding Encoding) string {
	isInteger := c.Base == pgtype.Int2OID || c.Base == pgtype.Int4OID || c.Base == pgtype.Int8OID
	switch {
	case isInteger && encoding != Avro: // there, int and long are different schemas
		return "integer"
	case c.Base == pgtype.TextOID || c.Base == pgtype.VarcharOID:
		return "text"
	case c.FieldLayout != "":
		return "composite " + c.FieldLayout
	case c.Base >= firstUserOID: // such as an enum or citext, whose OID changes with a dump and restore
		return "text"
	}
	if known, isKnown := pgtype.NewMap().TypeForOID(c.Base); isKnown {
		return known.Name
	}
	return fmt.Sprint("type ", c.Base)
}

// modifierForm leaves out the limits that neither pad nor round a value.
func (c *column) modifierForm() string {
	switch {
	case c.Modifier == nil || c.Base == pgtype.VarcharOID:
		return ""
	case c.Base == pgtype.NumericOID:
		const headerBytes, scaleMask = 4, 0xffff // the precision is in the upper half
		return fmt.Sprint(" with scale ", (*c.Modifier-headerBytes)&scaleMask)
	}
	return fmt.Sprint(" with modifier ", *c.Modifier)
}
