package source

import (
	"testing"

	"github.com/jackc/pgx/v5/pgtype"
)

func numeric(precision, scale int32) field {
	return field{name: "n", base: pgtype.NumericOID, modifier: precision<<16 + scale + 4}
}

func TestKeyForms(t *testing.T) {
	t.Parallel()
	plain := func(base uint32) field { return field{base: base, modifier: -1} }
	limited := func(base uint32, length int32) field { return field{base: base, modifier: length + 4} }
	for name, c := range map[string]struct {
		encoding      Encoding
		before, after field
		isSame        bool
	}{
		"precision":      {JSON, numeric(10, 2), numeric(12, 2), true},
		"Avro precision": {Avro, numeric(10, 2), numeric(12, 2), false},
		"bigint":         {Avro, plain(pgtype.Int4OID), plain(pgtype.Int8OID), true},
		"varchar":        {Avro, limited(pgtype.VarcharOID, 3), plain(pgtype.TextOID), true},
		"restored enum":  {JSON, plain(20000), plain(30000), true},
		"scale":          {JSON, numeric(10, 0), numeric(10, 2), false},
		"char":           {JSON, limited(pgtype.BPCharOID, 3), limited(pgtype.BPCharOID, 4), false},
		"array":          {JSON, plain(pgtype.Int4OID), field{base: pgtype.Int4OID, isArray: true}, false},
		"milliseconds":   {Debezium, plain(pgtype.TimeOID), field{base: pgtype.TimeOID, modifier: 3}, false},
	} {
		before := describeKeyForm([]field{c.before}, c.encoding)
		after := describeKeyForm([]field{c.after}, c.encoding)
		if (before == after) != c.isSame {
			t.Errorf("%s: got the forms %s and %s", name, before, after)
		}
	}
}
