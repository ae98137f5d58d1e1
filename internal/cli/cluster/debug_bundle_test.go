package cluster

import (
	"strings"
	"testing"
)

func TestReadLastLines(t *testing.T) {
	for input, want := range map[string]string{
		"a\nb\n":               "a\nb\n",
		"a\nbb\nc\n":           "bb\nc\n",
		"a\na\na\na\nbbb\nc\n": "c\n",
	} {
		if got, err := readLastLines(strings.NewReader(input), 5); got != want || err != nil {
			t.Errorf("%q: got %q, %v, want %q", input, got, err, want)
		}
	}
}
