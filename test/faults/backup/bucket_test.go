package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/store/objectstore/storetest"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

// TestBucket creates two backups in a real S3 server, deletes the first and restores the second.
func TestBucket(t *testing.T) {
	subject.SkipIfExternal(t)
	peers.ForEachS3(t, func(t *testing.T, server *peers.S3) {
		server.Setenv(t)
		run := testBucket(t, server.URL("backups"), server.Endpoint)
		t.Setenv("AWS_SECRET_ACCESS_KEY", "mistyped")
		if out := run(1, "create"); !strings.Contains(out, "invalid credentials") {
			t.Errorf("a wrong secret key is reported as:\n%s", out)
		}
	})
}

func TestBucketInClouds(t *testing.T) {
	subject.SkipIfExternal(t)
	peers.ForEachCloud(t, func(t *testing.T, cloud peers.Cloud) {
		cloud.Setenv(t)
		testBucket(t, cloud.URL("backups"), "" /* endpoint */)
	})
}

// testBucket returns the function with which it has run the commands.
func testBucket(t *testing.T, url, endpoint string) func(wantCode int, command string, args ...string) string {
	b := subject.Start(t, t.TempDir())
	topic := subject.CreateTopic(t, b.Address, 1, "segment.bytes=1048576")
	run := func(wantCode int, command string, args ...string) string {
		t.Helper()
		stdout, stderr, code := subject.RunCommand(t, append([]string{
			"backup", command, url, "--endpoint", endpoint,
		}, args...)...)
		if code != wantCode {
			t.Fatalf("backup %s exited with %d:\n%s%s", command, code, stdout, stderr)
		}
		return stdout + stderr
	}
	var backups [2]struct {
		ID             string
		Copied, Shared int64
	}
	const recordsPerBackup = 25
	for i := range backups {
		produceNumbered(t, b.Address, topic, i*recordsPerBackup, recordsPerBackup)
		out := run(0, "create", "-b", b.Address, "-o", "json")
		if json.NewDecoder(strings.NewReader(out)).Decode(&backups[i]) != nil {
			t.Fatalf("invalid JSON: %s", out)
		}
	}
	first, second := backups[0], backups[1]
	if first.Shared != 0 || second.Shared < 2e6 || second.Copied > 4e6 {
		t.Errorf("the second backup is not incremental: %+v", backups)
	}

	store, err := objectstore.Open(env.Real(), url, objectstore.Options{Endpoint: endpoint})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	for key := range storetest.List(t, store, first.ID+"/") {
		if err := store.Delete(t.Context(), key); err != nil {
			t.Fatal(err)
		}
	}
	if out := run(0, "list"); strings.Count(out, "\n") != 2 || !strings.Contains(out, second.ID) {
		t.Errorf("after deleting %s, the list is:\n%s", first.ID, out)
	}
	run(0, "verify")
	restored := filepath.Join(t.TempDir(), "restored")
	run(0, "restore", "--to", restored)
	checkNumbered(t, subject.Start(t, restored).Address, topic, len(backups)*recordsPerBackup)

	key := fmt.Sprintf("%s/%s-0/%020d.log", second.ID, topic, 0)
	if err := store.Delete(t.Context(), key); err != nil {
		t.Fatal(err)
	}
	for _, out := range []string{run(1, "verify"), run(1, "restore", "--to", restored+"2")} {
		if !strings.Contains(out, url+"/"+key+": file is missing") {
			t.Errorf("the missing object is not reported:\n%s", out)
		}
	}
	return run
}

// numberedValue returns a value of 100 kB for an offset.
func numberedValue(offset int) []byte { return bytes.Repeat(fmt.Appendf(nil, "%10d", offset), 10_000) }

func produceNumbered(t *testing.T, address, topic string, from, n int) {
	t.Helper()
	client := connect(t, address, kgo.ProducerBatchCompression(kgo.NoCompression()))
	for i := from; i < from+n; i++ {
		err := client.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: numberedValue(i)}).FirstErr()
		if err != nil {
			t.Fatal(err)
		}
	}
}

// checkNumbered reads the first n records of produceNumbered.
func checkNumbered(t *testing.T, address, topic string, n int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	client := connect(t, address, kgo.ConsumeTopics(topic))
	for next := 0; next < n; {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("read offset %d of %s: %v", next, topic, err)
		}
		for _, r := range fetches.Records() {
			if r.Offset != int64(next) || !bytes.Equal(r.Value, numberedValue(next)) {
				t.Fatalf("%s has %.10q at offset %d, want record %d", topic, r.Value, r.Offset, next)
			}
			next++
		}
	}
}
