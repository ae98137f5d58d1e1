package logdir

import (
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
)

// FuzzDirectoryFiles parses arbitrary bytes as an offset checkpoint, as meta.properties and as a
// manifest.
func FuzzDirectoryFiles(f *testing.F) {
	for _, s := range []string{"0\n1\na 0 7\n", "0\n0\n", "0\n999999999999\n",
		"version=1\ncluster.id=x\nnode.id=1\ndirectory.id=AQAAAAAAAAAAAAAAAAAAAA\nmoldau.version=1\n"} {
		f.Add([]byte(s))
	}
	f.Add(appendEntry([]byte(manifestMagic+"\x00\x00\x00\x01"), addOp, moldau.TopicPartition{Topic: "a"},
		ident.TopicID{1}))
	f.Fuzz(func(t *testing.T, b []byte) {
		fsys := memfs.New()
		if err := env.WriteFile(fsys, "/", string(LogStarts), b); err != nil {
			t.Fatal(err)
		}
		offsets, _ := ReadOffsets(fsys, "/", LogStarts) // check the rows before a malformed one, too
		for _, o := range offsets {
			if o < 0 {
				t.Fatalf("offset %d", o)
			}
		}
		if id, err := parseIdentity(string(b)); err == nil && !id.Apache { // Moldau never encodes a Kafka identity
			if again, err := parseIdentity(string(id.encode())); err != nil || again != id {
				t.Fatalf("%+v becomes %+v %v", id, again, err)
			}
		}
		m := &manifest{live: map[moldau.TopicPartition]ident.TopicID{}}
		if good, err := m.replay(b); err == nil && good > len(b) {
			t.Fatal(good)
		}
	})
}
