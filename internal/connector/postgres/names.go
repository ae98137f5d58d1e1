package postgres

import (
	"encoding/hex"
	"regexp"
	"strings"
	"unicode/utf8"
)

// Topics and Avro fields allow few characters in their names. A run of others is escaped as "_0x", their
// UTF-8 in hexadecimal, and "_", so that names stay apart and a sink can restore them. A "0x" in a name
// is escaped too if it follows an underscore or an escape, where it could be taken for the start of one.

var (
	notInTopicPart = regexp.MustCompile(`[^A-Za-z0-9_-]+`)
	notInAvroName  = regexp.MustCompile(`[^A-Za-z0-9_]+`)
	escapedRun     = regexp.MustCompile(`_0x(?:[0-9a-f]{2})+_`)
)

// ColumnNameProperty is the property of a field in an Avro schema that has the name of its column, if
// that is not the field's.
const ColumnNameProperty = "pg.name"

// TopicPart returns the name of a schema or a table as it appears between the dots of a topic's name.
func TopicPart(name string) string { return escape(name, notInTopicPart) }

// ParseTopicPart is the inverse of TopicPart. It returns any other text unchanged.
func ParseTopicPart(part string) string {
	name := escapedRun.ReplaceAllStringFunc(part, func(run string) string {
		b, _ := hex.DecodeString(run[len("_0x") : len(run)-1]) // the pattern has checked it
		return string(b)
	})
	if !utf8.ValidString(name) || TopicPart(name) != part {
		return part
	}
	return name
}

// AvroName returns the name of the field for a column. One that starts with a digit gets an underscore.
// If another column has that name, the registry rejects the schema.
func AvroName(name string) string { return withoutLeadingDigit(escape(name, notInAvroName)) }

// LossyAvroName has an underscore for each character that Avro does not allow. It names records, and
// the columns that a source has written before it escaped names.
func LossyAvroName(name string) string {
	return withoutLeadingDigit(notInAvroName.ReplaceAllStringFunc(name, func(run string) string {
		return strings.Repeat("_", utf8.RuneCountInString(run))
	}))
}

func withoutLeadingDigit(name string) string {
	if name != "" && '0' <= name[0] && name[0] <= '9' {
		return "_" + name
	}
	return name
}

func escape(name string, notAllowed *regexp.Regexp) string {
	escapeRun := func(run string) string { return "_0x" + hex.EncodeToString([]byte(run)) + "_" }
	pieces := strings.Split(name, "0x")
	escaped := ""
	for i, piece := range pieces {
		switch {
		case i == 0:
		case strings.HasSuffix(escaped, "_"):
			escaped += escapeRun("0") + "x"
		default:
			escaped += "0x"
		}
		escaped += notAllowed.ReplaceAllStringFunc(piece, escapeRun)
	}
	return escaped
}
