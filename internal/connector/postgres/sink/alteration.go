package sink

import (
	"cmp"
	"context"
	"encoding/json/jsontext"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
)

// alteration returns the statement after which the table may accept a rejected change, or "". It
// only adds and widens, so it loses no value.
func (w *writer) alteration(ctx context.Context, c change, bad *badRecord) (_ string, err error) {
	d := w.decoder
	var actions []string
	for _, field := range c.unknown {
		sqlType := cmp.Or(d.sourceType(c, field.name), inferType(field.kind))
		if sqlType != "" && d.table.isCreated {
			if sqlType, err = w.availableType(ctx, sqlType, textLike(sqlType)); err != nil {
				return "", err
			}
		}
		if sqlType != "" {
			name := cmp.Or(d.schemaField(c.schema, field.name).column, field.name)
			actions = append(actions, "ADD "+pgx.Identifier{name}.Sanitize()+" "+sqlType)
		}
	}
	for _, column := range d.table.columns {
		sqlType := d.sourceType(c, column.Name)
		if bad.isOfValue && isWider(sqlType, column.DeclaredType) {
			actions = append(actions, "ALTER "+column.quotedName()+" TYPE "+sqlType+column.Collation)
		}
		if c.isWholeRow && column.IsNotNull && column.Name == bad.nullColumn {
			actions = append(actions, "ALTER "+column.quotedName()+" DROP NOT NULL")
		}
	}
	if len(actions) == 0 {
		return "", nil
	}
	return fmt.Sprintf("ALTER TABLE %s %s;", d.table.name, strings.Join(actions, ", ")), nil
}

// typeSyntax matches what PostgreSQL's format_type prints. Any producer can name a type, so it must
// match nothing that is more than a type in a statement.
var typeSyntax = regexp.MustCompile(`^(character varying|bit varying|double precision|` +
	`interval( (year|month|day|hour|minute|second|to))+|((\w+|"[\pL\w -]+")\.)?(\w+|"[\pL\w -]+"))` +
	`(\(\w+(,-?\w+)?\))?( with(out)? time zone)?(\[\])?$`)

// sourceType returns the type that a field has in the source, or "" if that is unknown.
func (d *decoder) sourceType(c change, name string) string {
	return cmp.Or(d.schemaField(c.schema, name).sqlType, d.witness.Types[name])
}

// inferType returns a type that holds all JSON values of a kind, or "" for null.
func inferType(kind jsontext.Kind) string {
	types := map[jsontext.Kind]string{'"': "text", '0': "numeric", 't': "bool", 'f': "bool", '{': "jsonb", '[': "jsonb"}
	return types[kind]
}

// isWider reports whether the type a holds all values of b, and more.
func isWider(a, b string) bool {
	if a == "double precision" {
		return b == "real" || b == "smallint" || b == "integer"
	}
	x, y := capacityOf(a), capacityOf(b)
	return x != y && x.family == y.family && x.length >= y.length && x.scale >= y.scale
}

// capacity orders the types of a family. The length of a number is its digits before the point.
type capacity struct {
	family        string
	length, scale int
}

var typeModifier = regexp.MustCompile(`\((\d+),?(\d*)\)`)

func capacityOf(sqlType string) capacity {
	sqlType = strings.NewReplacer(
		"smallint", "numeric(5)",
		"integer", "numeric(10)",
		"bigint", "numeric(19)",
		"character varying", "text",
		"character", "text",
	).Replace(sqlType)
	modifier := typeModifier.FindStringSubmatch(sqlType)
	if modifier == nil {
		return capacity{sqlType, math.MaxInt, math.MaxInt}
	}
	precision, _ := strconv.Atoi(modifier[1]) // PostgreSQL rejects one that is too large
	scale, _ := strconv.Atoi(modifier[2])     // 0 if there is none
	return capacity{typeModifier.ReplaceAllString(sqlType, ""), precision - scale, scale}
}
