package cli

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
	"github.com/moldau/moldau/internal/admin"
	"github.com/moldau/moldau/internal/tools/backup"
)

// backupSource queries a running broker for the state that a backup needs. It connects on first
// use.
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

// logDirs returns the broker's log directories. It fails if they do not exist on this host.
func (a *backupSource) logDirs(ctx context.Context) ([]string, error) {
	cl, err := a.client(ctx)
	if err != nil {
		return nil, err
	}
	all, err := cl.kadm.DescribeAllLogDirs(ctx, nil)
	if err != nil {
		return nil, admin.TranslateError(err, "", "")
	}
	if len(all) > 1 {
		return nil, backup.ErrCluster
	}
	var dirs []string
	for _, d := range all.Sorted() {
		if _, err := os.Stat(d.Dir); err != nil {
			return nil, &admin.Error{
				Message: fmt.Sprintf("the broker's log directory %s is not accessible on this host: %v", d.Dir, err),
				Hint:    "run this command on the broker's host; if its log.dirs are relative paths, specify them with --from",
				Err:     err,
			}
		}
		dirs = append(dirs, d.Dir)
	}
	return dirs, nil
}

// fetchLiveState returns the partition offsets and the end of the metadata log. The offsets must be
// fetched first; see backup.BrokerOffsets.
func (a *backupSource) fetchLiveState(ctx context.Context) (backup.BrokerOffsets, error) {
	live := backup.BrokerOffsets{
		Starts: make(map[moldau.TopicPartition]moldau.Offset), Ends: make(map[moldau.TopicPartition]moldau.Offset),
		Failed: make(map[moldau.TopicPartition]string),
	}
	cl, err := a.client(ctx)
	if err != nil {
		return live, err
	}
	meta, err := cl.kadm.Metadata(ctx)
	if err != nil {
		return live, admin.TranslateError(err, "", "")
	}
	if len(meta.Brokers) > 1 {
		return live, backup.ErrCluster
	}
	live.ClusterID = meta.Cluster
	if names := meta.Topics.Names(); len(names) > 0 {
		// before the end offsets: records deleted later may still be unconsumed in the backup
		starts, err := cl.kadm.ListStartOffsets(ctx, names...)
		if err != nil {
			return live, admin.TranslateError(err, "", "")
		}
		ends, err := cl.consistentEndOffsets(ctx, names)
		if err != nil {
			return live, admin.TranslateError(err, "", "")
		}
		collectOffsets(ends, live.Ends, live.Failed)
		collectOffsets(starts, live.Starts, live.Failed)
	}
	live.MetadataEnd, err = cl.metadataEnd(ctx)
	return live, err
}

// consistentEndOffsetsAttempts limits the requests for consistent end offsets. The broker tries for
// one second per request.
const consistentEndOffsetsAttempts = 5

// consistentEndOffsets lists all end offsets in a single request, for which the broker returns a
// transactionally consistent snapshot (ADR 0021).
func (cl *client) consistentEndOffsets(ctx context.Context, topics []string) (ends kadm.ListedOffsets, err error) {
	for range consistentEndOffsetsAttempts {
		if ends, err = cl.kadm.ListEndOffsets(ctx, topics...); !errors.Is(ends[moldau.TransactionTopic][0].Err, kerr.RequestTimedOut) {
			break
		}
	}
	return ends, err
}

// collectOffsets adds each listed partition to offsets or to failed. It skips topics that have been
// deleted.
func collectOffsets(listed kadm.ListedOffsets, offsets map[moldau.TopicPartition]moldau.Offset, failed map[moldau.TopicPartition]string) {
	listed.Each(func(o kadm.ListedOffset) {
		tp := moldau.TopicPartition{Topic: o.Topic, Partition: o.Partition}
		switch {
		case o.Err == nil:
			offsets[tp] = moldau.Offset(o.Offset)
		case !errors.Is(o.Err, kerr.UnknownTopicOrPartition):
			failed[tp] = fmt.Sprintf("cannot list offsets: %v", o.Err)
		}
	})
}

// metadataEnd returns the offset after the last committed record of the metadata log.
func (cl *client) metadataEnd(ctx context.Context) (moldau.Offset, error) {
	req := kmsg.NewPtrDescribeQuorumRequest()
	topic := kmsg.NewDescribeQuorumRequestTopic()
	topic.Topic = moldau.MetadataTopic
	topic.Partitions = append(topic.Partitions, kmsg.NewDescribeQuorumRequestTopicPartition())
	req.Topics = append(req.Topics, topic)
	resp, err := req.RequestWith(ctx, cl.Client)
	if err != nil {
		return 0, admin.TranslateError(err, "", "")
	}
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		return 0, admin.TranslateError(err, "", "")
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return 0, &admin.Error{Message: "the DescribeQuorum response does not contain the metadata partition"}
	}
	p := resp.Topics[0].Partitions[0]
	return moldau.Offset(p.HighWatermark), admin.TranslateError(kerr.ErrorForCode(p.ErrorCode), "", "")
}

// throttledProgress updates a progress line at most once per second, starting after the first
// second.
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

func (e *throttledProgress) showBytes(done, total int64) {
	e.show(func() string { return fmt.Sprintf("%s of %s", formatBytes(float64(done)), formatBytes(float64(total))) })
}

func (e *throttledProgress) clear() { e.p.clear() }
