package backup

import (
	"os"
	"reflect"
	"strings"
	"testing"
)

// docs/internals/format/backup.md must mention every file name and manifest key.
func TestFormatIsDocumented(t *testing.T) {
	b, err := os.ReadFile("../../../docs/internals/format/backup.md")
	if err != nil {
		t.Fatal(err)
	}
	text := string(b)
	words := []string{
		manifestName, manifestSum, recordsName, lockName, unfinishedName, "`\"" + manifestMagic + "\"`, 2 or 3.",
	}
	if manifestVersion != 2 || rewritesVersion != 3 {
		t.Error("the manifest version differs from the documented one")
	}
	for _, v := range []any{Manifest{}, Partition{}, File{}, Source{}, Missing{}} {
		for f := range reflect.TypeOf(v).Fields() {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			if name != "-" { // such a field is not stored
				words = append(words, "`"+name+"`")
			}
		}
	}
	for _, word := range words {
		if !strings.Contains(text, word) {
			t.Errorf("docs/internals/format/backup.md does not mention %s", word)
		}
	}
}
