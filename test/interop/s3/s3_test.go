// Package s3 tests the object store against real S3 servers, and emulators of the other clouds.
package s3

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/store/objectstore/storetest"
	"github.com/moldau/moldau/test/support/long"
	"github.com/moldau/moldau/test/support/peers"
)

func TestObjectStore(t *testing.T) {
	peers.ForEachS3(t, func(t *testing.T, server *peers.S3) {
		server.Setenv(t)
		storetest.Run(t, open(t, server.URL("a/prefix"), server.Endpoint))
		t.Run("Configuration", func(t *testing.T) { testConfiguration(t, server) })
		t.Run("Outage", func(t *testing.T) { testOutage(t, server) })
		t.Run("ChangedContent", func(t *testing.T) { testChangedContent(t, server) })
		t.Run("Pages", func(t *testing.T) { testPages(t, open(t, server.URL("pages"), server.Endpoint)) })
	})
}

func open(t *testing.T, url, endpoint string) objectstore.Store {
	t.Helper()
	s, err := objectstore.Open(env.Real(), url, objectstore.Options{Endpoint: endpoint})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

// Check tells the mistakes in a configuration apart, whether or not the region is set.
func testConfiguration(t *testing.T, server *peers.S3) {
	for _, c := range []struct {
		name, variable, url, endpoint string
		want                          error
	}{
		{"correct", "", server.URL("check"), server.Endpoint, nil},
		{"access key", "AWS_ACCESS_KEY_ID", server.URL("check"), server.Endpoint, objectstore.ErrCredentials},
		{"secret key", "AWS_SECRET_ACCESS_KEY", server.URL("check"), server.Endpoint, objectstore.ErrCredentials},
		{"bucket", "", "s3://absent", server.Endpoint, objectstore.ErrNoBucket},
		{"scheme", "", server.URL("check"), strings.Replace(server.Endpoint, "http:", "https:", 1),
			objectstore.ErrEndpoint},
	} {
		for _, region := range []string{"us-east-1", ""} {
			t.Run(c.name+"/"+region, func(t *testing.T) {
				t.Setenv("AWS_REGION", region)
				t.Setenv("AWS_DEFAULT_REGION", "")
				if c.variable != "" {
					t.Setenv(c.variable, "mistyped")
				}
				s := open(t, c.url, c.endpoint)
				err := objectstore.Check(t.Context(), s, "1")
				t.Log(err)
				if !errors.Is(err, c.want) || objectstore.IsConfigError(err) != (c.want != nil) {
					t.Errorf("Check: want %v", c.want)
				}
				if _, err := s.Stat(t.Context(), "key"); c.want != nil && !errors.Is(err, c.want) {
					t.Errorf("Stat: %v, want %v", err, c.want)
				}
			})
		}
	}
}

func testOutage(t *testing.T, server *peers.S3) {
	proxy := peers.StartHTTPProxy(t, server.Endpoint)
	s := open(t, server.URL("outage"), proxy.URL)
	storetest.Put(t, s, "key", []byte("value"))

	proxy.SetDown(true)
	if err := objectstore.Check(t.Context(), s, "1"); !errors.Is(err, objectstore.ErrUnavailable) {
		t.Errorf("Check of a server that is down: %v", err)
	}
	proxy.SetDown(false)

	proxy.SetHung(true)
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, err := s.Stat(ctx, "key"); !errors.Is(err, objectstore.ErrUnavailable) {
		t.Errorf("Stat on a server that hangs: %v", err)
	}
	proxy.SetHung(false)

	const latency = 30 * time.Millisecond
	proxy.SetLatency(latency)
	start := time.Now()
	if size, err := s.Stat(t.Context(), "key"); size != 5 || err != nil || time.Since(start) < latency {
		t.Errorf("Stat after the outage = %d, %v, in %v", size, err, time.Since(start))
	}
}

// changingReader returns other bytes in each pass.
type changingReader struct{ pass byte }

func (r *changingReader) ReadAt(p []byte, offset int64) (int, error) {
	if offset == 0 {
		r.pass++
	}
	return copy(p, bytes.Repeat([]byte{r.pass}, len(p))), nil
}

// The server rejects content that differs from its checksum.
func testChangedContent(t *testing.T, server *peers.S3) {
	s := open(t, server.URL("changed"), server.Endpoint)
	err := s.Put(t.Context(), "key", &changingReader{}, 1<<20)
	t.Log(err)
	if err == nil || objectstore.IsConfigError(err) {
		t.Error("want a checksum error")
	}
	if _, err := s.Stat(t.Context(), "key"); !errors.Is(err, objectstore.ErrNotFound) {
		t.Errorf("Stat: %v, want ErrNotFound", err)
	}
}

// A listing of more than 1000 objects is complete, also while they are being deleted.
func testPages(t *testing.T, s objectstore.Store) {
	if !long.IsOn() {
		t.Skip("run `make test-long` to list several pages")
	}
	const folders, objectsPerFolder = 8, 300
	var group sync.WaitGroup
	for folder := range folders {
		group.Go(func() {
			for i := range objectsPerFolder {
				err := objectstore.PutBytes(t.Context(), s, fmt.Sprintf("%010d/segments/%020d", folder, i), []byte("x"))
				if err != nil {
					t.Error(err)
				}
			}
		})
	}
	group.Wait()
	if n := len(storetest.List(t, s, "")); n != folders*objectsPerFolder {
		t.Errorf("listed %d objects, want %d", n, folders*objectsPerFolder)
	}
	for object, err := range s.List(t.Context(), "") {
		if err = errors.Join(err, s.Delete(t.Context(), object.Key)); err != nil {
			t.Fatal(err)
		}
	}
	if n := len(storetest.List(t, s, "")); n != 0 {
		t.Errorf("%d objects are left", n)
	}
}
