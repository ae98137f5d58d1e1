package registry_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/bufbuild/protocompile"
	"github.com/twmb/franz-go/pkg/sr"
	"github.com/twmb/franz-go/pkg/sr/srfake"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
	"github.com/moldau/moldau/streams/serde/registry/avro"
	"github.com/moldau/moldau/streams/serde/registry/jsonschema"
	"github.com/moldau/moldau/streams/serde/registry/protobuf"
)

// In these tests each file refers to the two before it, so there are about 10^8 paths to the first.
const chainedFiles = 40

func fileName(n int) string { return fmt.Sprint("F", n) }

// chainedSchema returns the text of file n, in which every field is optional.
func chainedSchema(kind sr.SchemaType, n int) string {
	var parts []string
	for j := max(n-2, 0); j < n; j++ {
		parts = append(parts, fmt.Sprintf(map[sr.SchemaType]string{
			sr.TypeAvro:     `{"name":"f%[1]d","type":["null","F%[1]d"],"default":null}`,
			sr.TypeJSON:     `"f%[1]d":{"$ref":"F%[1]d"}`,
			sr.TypeProtobuf: `import "F%d";`,
		}[kind], j))
	}
	switch kind {
	case sr.TypeAvro:
		return fmt.Sprintf(`{"type":"record","name":"F%d","fields":[%s]}`, n, strings.Join(parts, ","))
	case sr.TypeJSON:
		return fmt.Sprintf(`{"title":"F%d","properties":{%s}}`, n, strings.Join(parts, ","))
	}
	return fmt.Sprintf(`syntax = "proto3"; %s message F%d { int32 n = 1; }`, strings.Join(parts, " "), n)
}

// seedChain gives file n the ID n+1, and returns the last file.
func seedChain(fake *srfake.Registry, kind sr.SchemaType) registry.Schema {
	var files []registry.Reference
	for n := range chainedFiles {
		schema := registry.Schema{Text: chainedSchema(kind, n), References: files[max(n-2, 0):]}
		seeded := sr.Schema{Type: kind, Schema: schema.Text}
		for _, r := range schema.References {
			seeded.References = append(seeded.References, sr.SchemaReference{Name: r.Name, Subject: r.Name, Version: 1})
		}
		fake.SeedSchema(fileName(n), 1, n+1, seeded)
		files = append(files, registry.Reference{Name: fileName(n), Schema: schema})
	}
	return files[chainedFiles-1].Schema
}

// countRequests fails the requests beyond a generous limit, so that a test ends.
func countRequests(fake *srfake.Registry) *atomic.Int64 {
	requests := new(atomic.Int64)
	fake.Intercept(func(w http.ResponseWriter, _ *http.Request) bool {
		if requests.Add(1) <= 10*chainedFiles {
			return false
		}
		http.Error(w, "too many requests", http.StatusTooManyRequests)
		return true
	})
	return requests
}

func TestSharedReferencesAreFetchedOnce(t *testing.T) {
	t.Parallel()
	payloads := map[sr.SchemaType]string{sr.TypeAvro: "\x00\x00", sr.TypeJSON: "{}", sr.TypeProtobuf: "\x00\x08\x07"}
	for kind, payload := range payloads {
		fake, client := start(t)
		seedChain(fake, kind)
		requests := countRequests(fake)
		transcoder := &registry.Transcoder{Client: client, Avro: avro.NewJSONCodec, Protobuf: protobuf.NewJSONCodec}
		for n, id := range []byte{chainedFiles, chainedFiles - 1} {
			var readers sync.WaitGroup
			for range 4 {
				readers.Go(func() {
					_, err := transcoder.ToJSON(t.Context(), serde.Context{},
						append([]byte{0, 0, 0, 0, id}, payload...))
					if err != nil {
						t.Error(kind, err)
					}
				})
			}
			readers.Wait()
			if got := requests.Load(); got != int64(chainedFiles+n) {
				t.Errorf("%v: %d requests after reading %d schemas, want %d", kind, got, n+1, chainedFiles+n)
			}
		}
	}
}

func TestSharedReferencesAreRegisteredOnce(t *testing.T) {
	t.Parallel()
	t.Run("avro", func(t *testing.T) {
		fake, client := start(t)
		s := seedChain(fake, sr.TypeAvro)
		value := map[string]any{}
		checkRoundTrips(t, fake,
			must(avro.Serde[map[string]any](client, s.Text, registry.References(s.References...))), value)
	})
	t.Run("json", func(t *testing.T) {
		fake, client := start(t)
		s := seedChain(fake, sr.TypeJSON)
		checkRoundTrips(t, fake,
			must(jsonschema.Serde[struct{}](client, s.Text, registry.References(s.References...))), struct{}{})
	})
	t.Run("protobuf", func(t *testing.T) {
		fake, client := start(t)
		texts := make(map[string]string)
		for n := range chainedFiles {
			texts[fileName(n)] = chainedSchema(sr.TypeProtobuf, n)
		}
		resolver := &protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(texts)}
		compiler := protocompile.Compiler{Resolver: resolver}
		message := must(compiler.Compile(context.Background(), fileName(chainedFiles-1)))[0].Messages().Get(0)
		checkRoundTrips(t, fake, must(protobuf.Dynamic(client, message)), dynamicpb.NewMessage(message))
	})
}

// checkRoundTrips writes and reads a value in two topics. A file is registered, looked up and fetched.
func checkRoundTrips[T any](t *testing.T, fake *srfake.Registry, s serde.Serde[T], value T) {
	requests := countRequests(fake)
	for _, topic := range []string{"a", "b"} {
		bound := serde.Bind(s, serde.Context{Topic: topic})
		must(bound.Decode(must(bound.Append(nil, value))))
	}
	if got := requests.Load(); got > 3*chainedFiles+2 {
		t.Errorf("%d requests for %d files", got, chainedFiles)
	}
}
