// Package golden pins the encodings of Moldau's stored records and of its messages. A package's test
// encodes samples, and compares the bytes with those in its file testdata/encodings.txt.
//
// No flag rewrites that file. A failure prints the new line, and whoever adds it must first decide
// whether earlier releases still understand it.
package golden

import (
	"encoding/hex"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/kit/env"
)

// File holds the encodings of a package. Each line is a name, a colon, a space and the bytes.
const File = "testdata/encodings.txt"

const remedy = "Earlier releases have stored or still send the old form. Add a version, keep reading the old one, " +
	`and write the new one only once it is understood. See "Changing an encoding" in CONTRIBUTING.md.`

// Encodings holds bytes by name. A name has no colon.
type Encodings map[string][]byte

// Check fails the test unless File has exactly the given encodings.
func Check(t testing.TB, encodings Encodings) {
	t.Helper()
	text, err := os.ReadFile(File)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}
	unseen := maps.Clone(encodings)
	for _, line := range slices.Collect(strings.Lines(string(text))) { // t.Helper does not cover an iterator
		name, want, _ := strings.Cut(strings.TrimRight(line, "\r\n"), ": ")
		got, isWritten := unseen[name]
		delete(unseen, name)
		switch {
		case !isWritten:
			t.Errorf("%s is in %s, but is no longer encoded. %s", name, File, remedy)
		case format(got) != want:
			t.Errorf("the encoding of %s has changed. %s\nwas %s\nnow %s", name, remedy, want, format(got))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(unseen)) {
		t.Errorf("an encoding is new. If the previous release can meet it, add a version. "+
			"Then add this line to %s:\n%s: %s", File, name, format(unseen[name]))
	}
}

// Files returns the content of each file in dir.
func Files(t testing.TB, fsys env.FS, dir string) Encodings {
	t.Helper()
	const fileBytesMax = 1 << 20
	entries, err := fsys.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	files := Encodings{}
	for _, e := range entries {
		if files[e.Name()], err = env.ReadFile(fsys, filepath.Join(dir, e.Name()), fileBytesMax); err != nil {
			t.Fatal(err)
		}
	}
	return files
}

// format returns text as it is, or quoted if it is empty or has several lines, and other bytes in hexadecimal.
func format(b []byte) string {
	isBinary := func(c byte) bool { return c != '\n' && (c < ' ' || c > '~') }
	switch {
	case slices.ContainsFunc(b, isBinary):
		return "0x" + hex.EncodeToString(b)
	case len(b) == 0 || slices.Contains(b, '\n'):
		return strconv.Quote(string(b))
	}
	return string(b)
}
