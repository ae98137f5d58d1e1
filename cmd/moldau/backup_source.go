package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/node/backup"
)

// backupSource asks a running broker what a backup has to know, over one connection that is made at the first question.
type backupSource struct {
	c  *cli
	cl *client
}

func (a *backupSource) client(ctx context.Context) (*client, error) {
	var err error
	if a.cl == nil {
		a.cl, err = a.c.connect(ctx, kgo.ClientID(moldau.BackupClientID))
	}
	return a.cl, err
}

func (a *backupSource) close() {
	if a.cl != nil {
		a.cl.Close()
	}
}

// logDirs are the log directories of the broker, which has to be on this machine.
func (a *backupSource) logDirs(ctx context.Context) ([]string, error) {
	cl, err := a.client(ctx)
	if err != nil {
		return nil, err
	}
	all, err := cl.admin.DescribeAllLogDirs(ctx, nil)
	if err != nil {
		return nil, translateError(err, "", "")
	}
	var dirs []string
	for _, d := range all.Sorted() {
		if _, err := os.Stat(d.Dir); err != nil {
			return nil, &userError{
				message: fmt.Sprintf("the broker has the log directory %s, which is not here: %v", d.Dir, err),
				hint:    "run this on the broker's machine, and name its log.dirs with --from where they are relative to another directory",
				err:     err,
			}
		}
		dirs = append(dirs, d.Dir)
	}
	return dirs, nil
}

// fetchLiveState asks for offsets first and for the metadata's end after: see backup.BrokerOffsets.
func (a *backupSource) fetchLiveState(ctx context.Context) (backup.BrokerOffsets, error) {
	live := backup.BrokerOffsets{
		Starts: make(map[moldau.TopicPartition]moldau.Offset), Ends: make(map[moldau.TopicPartition]moldau.Offset),
		Failed: make(map[moldau.TopicPartition]string),
	}
	cl, err := a.client(ctx)
	if err != nil {
		return live, err
	}
	meta, err := cl.admin.Metadata(ctx)
	if err != nil {
		return live, translateError(err, "", "")
	}
	live.ClusterID = meta.Cluster
	if names := meta.Topics.Names(); len(names) > 0 {
		starts, err := cl.admin.ListStartOffsets(ctx, names...) // first: what is deleted after the cut may be unread in it
		if err != nil {
			return live, translateError(err, "", "")
		}
		ends, err := cl.consistentEndOffsets(ctx, names)
		if err != nil {
			return live, translateError(err, "", "")
		}
		collectOffsets(ends, live.Ends, live.Failed)
		collectOffsets(starts, live.Starts, live.Failed)
	}
	live.MetadataEnd, err = cl.metadataEnd(ctx)
	return live, err
}

// consistentEndOffsetsAttempts is how often a broker is asked for a cut; it tries for a second each time.
const consistentEndOffsetsAttempts = 5

// consistentEndOffsets asks for all ends in one request, which makes them one cut (ADR 0021).
func (cl *client) consistentEndOffsets(ctx context.Context, topics []string) (ends kadm.ListedOffsets, err error) {
	for range consistentEndOffsetsAttempts {
		if ends, err = cl.admin.ListEndOffsets(ctx, topics...); !errors.Is(ends[moldau.TransactionTopic][0].Err, kerr.RequestTimedOut) {
			break
		}
	}
	return ends, err
}

// collectOffsets sorts what was answered into offsets and failures. Of a topic that is gone by now nothing is noted.
func collectOffsets(listed kadm.ListedOffsets, offsets map[moldau.TopicPartition]moldau.Offset, failed map[moldau.TopicPartition]string) {
	listed.Each(func(o kadm.ListedOffset) {
		tp := moldau.TopicPartition{Topic: o.Topic, Partition: o.Partition}
		switch {
		case o.Err == nil:
			offsets[tp] = moldau.Offset(o.Offset)
		case !errors.Is(o.Err, kerr.UnknownTopicOrPartition):
			failed[tp] = fmt.Sprintf("the broker does not tell its offsets: %v", o.Err)
		}
	})
}

// metadataEnd is the offset behind the last committed entry of the metadata.
func (cl *client) metadataEnd(ctx context.Context) (moldau.Offset, error) {
	req := kmsg.NewPtrDescribeQuorumRequest()
	topic := kmsg.NewDescribeQuorumRequestTopic()
	topic.Topic = moldau.MetadataTopic
	topic.Partitions = append(topic.Partitions, kmsg.NewDescribeQuorumRequestTopicPartition())
	req.Topics = append(req.Topics, topic)
	resp, err := req.RequestWith(ctx, cl.Client)
	if err != nil {
		return 0, translateError(err, "", "")
	}
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		return 0, translateError(err, "", "")
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return 0, &userError{message: "the broker does not tell how far its metadata is"}
	}
	p := resp.Topics[0].Partitions[0]
	return moldau.Offset(p.HighWatermark), translateError(kerr.ErrorForCode(p.ErrorCode), "", "")
}

// throttledProgress is a progress that is shown once a second, from the first second on.
type throttledProgress struct {
	p    *progress
	now  func() time.Time
	last time.Time
}

func (c *cli) newThrottledProgress() *throttledProgress {
	return &throttledProgress{newProgress(c.stderr), c.now, c.now()}
}

func (e *throttledProgress) show(line func() string) {
	if now := e.now(); now.Sub(e.last) >= time.Second {
		e.last = now
		e.p.show(line())
	}
}

// showBytes shows how many bytes of how many are done.
func (e *throttledProgress) showBytes(done, total int64) {
	e.show(func() string { return fmt.Sprintf("%s of %s", formatBytes(float64(done)), formatBytes(float64(total))) })
}

func (e *throttledProgress) clear() { e.p.clear() }
