package source

import (
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"
)

// firstUserOID is the lowest OID of a type that is not built in.
const firstUserOID = 16384

// describeKeyForm says how a key is written. If two forms are equal, a row has the same bytes as its
// key in both, apart from a schema ID.
func describeKeyForm(key []field, encoding Encoding) string {
	var forms []string
	for _, f := range key {
		form := f.name + " " + f.textForm()
		if f.isArray {
			form += " array"
		}
		if encoding == Avro {
			form += fmt.Sprint(" as ", avroKeyType(f).schema)
		}
		forms = append(forms, form)
	}
	return fmt.Sprintf("%s (%s)", encoding, strings.Join(forms, ", "))
}

// textForm is the same for two types only if they are known to be written alike. It leaves out the
// limits that neither pad nor round a value.
func (f field) textForm() string {
	switch {
	case isInteger(f.base):
		return "integer"
	case isText(f.base):
		return "text"
	case f.base >= firstUserOID: // such as an enum or citext, whose OID changes with a dump and restore
		return "text"
	case f.base == pgtype.NumericOID && f.modifier >= 0:
		_, scale := f.precisionAndScale()
		return fmt.Sprint("numeric with scale ", scale)
	}
	return fmt.Sprintf("type %d with modifier %d", f.base, f.modifier)
}

// noteKeyForm has a table copied again if its keys are now written in another form than by its last
// copy, because new records do not replace the old ones.
func (s *session) noteKeyForm(t *table, form string, schemaID int32) {
	isOtherForm := t.KeyForm != "" && form != t.KeyForm
	if t.wasFollowed() && (isOtherForm || schemaID != t.KeySchemaID) {
		s.requestCopy(t, "its key or the encoding of its key has changed")
		t.HasOldKeyForms = true
		t.hasUnsavedState = true
	}
}
