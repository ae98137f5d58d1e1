package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/examples/pageviews"
)

// recreateTopics deletes the topics of an earlier run in the same --dir, whose records would
// otherwise be counted too, and creates empty ones.
func (d *demo) recreateTopics(ctx context.Context, address string) error {
	client, err := kadm.NewOptClient(kgo.SeedBrokers(address), kgo.MetadataMinAge(250*time.Millisecond))
	if err != nil {
		return err
	}
	defer client.Close()
	topics, err := client.ListTopics(ctx)
	if err != nil {
		return err
	}
	var old []string
	for _, name := range topics.Names() {
		if name == Topic || name == countsTopic || strings.HasPrefix(name, applicationID+"-") {
			old = append(old, name)
		}
	}
	if _, err := client.DeleteTopics(ctx, old...); err != nil {
		return err
	}
	resp, err := client.CreateTopics(ctx, partitionCount, 1, nil, Topic, countsTopic)
	if err == nil {
		err = resp.Error()
	}
	return err
}

// produceLog produces the access log, keyed by page. It holds back the last tenth until the counter
// has been killed, so that the restarted counter has work left even if the log is short.
func (d *demo) produceLog(ctx context.Context, bootstrap string, killed <-chan struct{}) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.DefaultProduceTopic(Topic), kgo.ProducerLinger(5*time.Millisecond))
	if err != nil {
		return err
	}
	defer client.Close()
	var failed atomic.Pointer[error]
	remaining := d.Lines
	err = eachLine(d.Lines, func(path, line string) {
		if remaining--; remaining < (d.Lines+9)/10 {
			select {
			case <-killed:
			case <-ctx.Done():
			}
		}
		client.Produce(ctx, &kgo.Record{Key: []byte(path), Value: []byte(line)}, func(_ *kgo.Record, err error) {
			if err != nil {
				failed.CompareAndSwap(nil, &err)
				return
			}
			d.produced.Add(1)
		})
	})
	if err := errors.Join(err, client.Flush(ctx)); err != nil {
		return err
	}
	if err := failed.Load(); err != nil {
		return fmt.Errorf("write %s: %w", Topic, *err)
	}
	return nil
}

// eachLine generates the access log and calls fn for each line.
func eachLine(lines int, fn func(path, line string)) error {
	r, w := io.Pipe()
	go func() { // exits when the log is written or the reader is closed
		w.CloseWithError(pageviews.Generate(w, logSeed, lines))
	}()
	defer r.Close()
	log := pageviews.NewReader(r)
	for log.Next() {
		fn(log.Line().Path, log.Text())
	}
	return log.Err()
}

// countDirectly counts the views per page without a broker.
func countDirectly(lines int) (map[string]int, error) {
	counts := make(map[string]int)
	err := eachLine(lines, func(path, _ string) { counts[path]++ })
	return counts, err
}
