package apply

import (
	"bytes"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
	"pgregory.net/rapid"
)

func TestAnyTextSurvivesAnExport(t *testing.T) {
	t.Parallel()
	pieces := []string{"\t", " ", "\n", "\r\n", "a", "#", ":", "-", "<<", "~", "null", "'", `"`, "\u0085", "\u2028", "\ufeff", "\x1b", "注"}
	rapid.Check(t, func(t *rapid.T) {
		text := strings.Join(rapid.SliceOfN(rapid.SampledFrom(pieces), 1, 5).Draw(t, "pieces"), "")
		d := Document{root: mapping{{"all", []mapping{{{"text", text}, {"list", []string{text}}, {"keys", mapping{{text, "v"}}}}}}}}
		var file bytes.Buffer
		if err := d.WriteYAML(&file); err != nil {
			t.Fatal(err)
		}
		var read struct {
			All []struct {
				Text string
				List []string
				Keys map[string]string
			}
		}
		err := yaml.Unmarshal(file.Bytes(), &read)
		if err != nil || read.All[0].Text != text || read.All[0].List[0] != text || read.All[0].Keys[text] != "v" {
			t.Fatalf("%q: got %q, %v from\n%s", text, read, err, file.Bytes())
		}
	})
}

func TestOversizedFileIsRefused(t *testing.T) {
	t.Parallel()
	_, err := Load(Sources{Paths: []string{"-"}, Stdin: bytes.NewReader(make([]byte, fileBytesMax+1))})
	if err == nil || !strings.Contains(err.Error(), "larger than 32 MiB") {
		t.Errorf("got %v", err)
	}
}
