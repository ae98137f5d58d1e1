// Command segments measures the memory of a broker whose metadata holds a million remote segments.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/internal/admin"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/store/remote"
)

const usage = `segments attaches a topic with a million remote segments to a broker, and measures the peak resident
memory of the process while it takes them in and writes manifests and metadata snapshots, and while it
starts from such a snapshot. The objects themselves do not exist, which the broker reports in its log.

Usage:
  segments [flags]

Examples:
  go run ./bench/segments
  go run ./bench/segments -partitions 1000
`

const targetMiB = 200

type options struct {
	*subject.Flags
	segments, partitions int
}

func main() { os.Exit(run(os.Args[1:], os.Stdout, os.Stderr)) }

// run returns the exit code: 0 on success, 1 on failure and 2 on a usage error.
func run(args []string, stdout, stderr io.Writer) int {
	o := &options{Flags: subject.NewFlags("segments", usage, "", "short run: 100,000 segments")}
	o.IntVar(&o.segments, "segments", 1_000_000, "remote segments in total")
	o.IntVar(&o.partitions, "partitions", 100, "partitions that share them")
	code, ok := o.ParseArgs(args, stdout, stderr, "each partition needs a segment", func() bool {
		return o.segments >= o.partitions && o.partitions >= 1
	})
	if !ok {
		return code
	}
	if o.Quick {
		o.segments = max(100_000, o.partitions)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	results := new(subject.Metrics)
	return o.PrintResult(results, o.measure(ctx, results), stdout, stderr)
}

func (o *options) measure(ctx context.Context, results *subject.Metrics) error {
	dir, err := os.MkdirTemp(o.Dir, "moldau-segments-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if o.Moldau == "" {
		if o.Moldau, err = subject.Build(filepath.Join(dir, "moldau"), ".", "./cmd/moldau"); err != nil {
			return err
		}
	}
	topic := o.topic()
	if err := createLastObjects(filepath.Join(dir, "bucket"), topic); err != nil {
		return err
	}
	attached, err := o.peakMiB(ctx, dir, func(client *admin.Client) error {
		if err := client.AttachTopic(ctx, topic); err != nil {
			return err
		}
		return o.awaitSnapshot(ctx, dir)
	})
	if err != nil {
		return err
	}
	results.AtMost(targetMiB, "peak memory while attaching and writing manifests and snapshots", attached, "MiB")
	restarted, err := o.peakMiB(ctx, dir, func(*admin.Client) error { return nil })
	results.AtMost(targetMiB, "peak memory while starting from a snapshot", restarted, "MiB")
	return err
}

// peakMiB starts a broker, calls do, checks that the broker has all segments, and returns its peak
// resident memory.
func (o *options) peakMiB(ctx context.Context, dir string, do func(*admin.Client) error) (float64, error) {
	broker, err := subject.StartMoldau(o.Moldau, filepath.Join(dir, "data"),
		"moldau.remote.storage.url=file://"+filepath.Join(dir, "bucket"),
		"metadata.log.max.snapshot.interval.ms=1000", "moldau.log.level=error")
	if err != nil {
		return 0, err
	}
	defer broker.Kill()
	kafka, err := kgo.NewClient(kgo.SeedBrokers(broker.Address))
	if err != nil {
		return 0, err
	}
	defer kafka.Close()
	client := admin.NewClient(kafka)
	if err := do(client); err != nil {
		return 0, err
	}
	logs, err := client.RemoteLogs(ctx, "archive", false)
	if err != nil {
		return 0, err
	}
	if len(logs) != o.partitions || logs[0].SegmentCount != o.segments/o.partitions {
		return 0, errors.New("the broker does not have the attached segments")
	}
	peak, err := broker.MemoryPeak()
	return float64(peak) / (1 << 20), err
}

func (o *options) topic() admin.AttachRequest {
	p := admin.AttachPartition{Version: 1, Epochs: []schema.EpochStart{{}}}
	for i := range moldau.Offset(o.segments / o.partitions) {
		p.Segments = append(p.Segments, schema.RemoteSegment{
			Base:      i * 1000,
			End:       (i + 1) * 1000,
			FirstOpen: (i + 1) * 1000,
			Bytes:     1 << 30,
		})
	}
	topic := admin.AttachRequest{
		Name:              "archive",
		TopicID:           ident.TopicID{1},
		ReplicationFactor: 1,
		Configs:           map[string]string{"remote.storage.enable": "true", "retention.ms": "-1"},
	}
	for range o.partitions {
		topic.Partitions = append(topic.Partitions, p)
	}
	return topic
}

// createLastObjects creates an empty object for the last segment of each partition. A leader writes
// no manifest to a store that lacks it.
func createLastObjects(bucket string, topic admin.AttachRequest) error {
	for i, p := range topic.Partitions {
		path := filepath.Join(bucket,
			remote.Partition{Topic: topic.TopicID, Index: int32(i)}.SegmentKey(p.Segments[len(p.Segments)-1]))
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, nil, 0o644)); err != nil {
			return err
		}
	}
	return nil
}

// awaitSnapshot waits for the manifests, and for a metadata snapshot that is large enough to hold all
// segments.
func (o *options) awaitSnapshot(ctx context.Context, dir string) error {
	const segmentBytes = 65
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline) &&
		ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		// the patterns are valid
		manifests, _ := filepath.Glob(filepath.Join(dir, "bucket", "topics", "*", "*", "manifests", "[0-9]*"))
		if len(manifests) < o.partitions {
			continue
		}
		paths, _ := filepath.Glob(filepath.Join(dir, "data", "moldau-metadata", "*.checkpoint"))
		for _, path := range paths {
			info, err := os.Stat(path)
			if err == nil && info.Size() >= int64(o.segments/o.partitions*o.partitions*segmentBytes) {
				return nil
			}
		}
	}
	return fmt.Errorf("the broker has not written all manifests and a snapshot with all segments in %s", dir)
}
