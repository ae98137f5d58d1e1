package postgres

import "regexp"

var notInAvroName = regexp.MustCompile(`[^A-Za-z0-9_]`)

// AvroName replaces the characters that Avro does not allow. If that gives two columns one name,
// the registry rejects the schema.
func AvroName(name string) string {
	if name != "" && '0' <= name[0] && name[0] <= '9' {
		name = "_" + name
	}
	return notInAvroName.ReplaceAllString(name, "_")
}
