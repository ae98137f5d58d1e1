package demo

import (
	"bytes"
	"compress/gzip"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const sampleLog = `192.0.2.1 - - [01/Jan/2026:00:00:01 +0000] "GET /a?x=1 HTTP/1.1" 200 5 "-" "curl/8"
192.0.2.1 - jo [01/Jan/2026:00:00:02 +0000] "POST /a HTTP/1.0" 200 -` + "\r" + `
192.0.2.2 - - [01/Jan/2026:00:00:03 +0000] "-" 400 0 "-" "-"
192.0.2.2 - - [01/Jan/2026:00:00:04 +0000] "\x16\x03\x01 \x00" 400 0 "-" "-"

example.org:443 192.0.2.3 - - [01/Jan/2026:00:00:05 +0000] "GET /b" 200 5
192.0.2.4 - - [01/Jan/2026:00:00:06 +0000] "GET /unfinis`

func TestFileLog(t *testing.T) {
	var compressed bytes.Buffer
	z := gzip.NewWriter(&compressed)
	_, _ = z.Write([]byte(sampleLog))
	_ = z.Close()
	for name, content := range map[string][]byte{"access.log": []byte(sampleLog), "access.log.1": compressed.Bytes()} {
		f, err := os.Create(filepath.Join(t.TempDir(), name))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		_, _ = f.Write(content)
		log, err := fileLog(f)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = f.WriteString("hed HTTP/1.1\" 200 5\n") // the server goes on writing
		views, total, skipped, err := log.countDirectly()
		if err != nil || !maps.Equal(views, map[string]int{"/a": 2, "/b": 1}) || total != 3 || skipped != 4 {
			t.Errorf("%s: %v, %d views, %d skipped: %v", name, views, total, skipped, err)
		}
	}
}

func TestLongLinesAndAbsoluteTargets(t *testing.T) {
	long := `"GET /long" ` + strings.Repeat("x", 2*lineBytesMax)
	content := strings.Join([]string{
		`"GET http://x.com/a?b HTTP/1.1"`, long, `"GET http://x.com"`, `"GET /to/http://y/z"`, long,
	}, "\n")
	log := accessLog{"test", func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(content)), nil }}
	views, _, skipped, err := log.countDirectly()
	if err != nil || !maps.Equal(views, map[string]int{"/a": 1, "/": 1, "/to/http://y/z": 1}) || skipped != 2 {
		t.Errorf("%v, %d skipped: %v", views, skipped, err)
	}
}
