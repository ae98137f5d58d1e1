package humanize

import "testing"

func TestPlural(t *testing.T) {
	for n, want := range map[int64]string{
		0:          "0 records",
		1:          "1 record",
		999:        "999 records",
		-100:       "-100 records",
		-1000:      "-1,000 records",
		12_345_678: "12,345,678 records",
	} {
		if got := Plural(n, "record"); got != want {
			t.Errorf("Plural(%d) = %q, want %q", n, got, want)
		}
	}
}

func TestShellWord(t *testing.T) {
	for word, want := range map[string]string{
		"User:alice": "User:alice",
		"it's":       `'it'\''s'`,
		"":           "''",
	} {
		if got := ShellWord(word); got != want {
			t.Errorf("ShellWord(%q) = %s, want %s", word, got, want)
		}
	}
}
