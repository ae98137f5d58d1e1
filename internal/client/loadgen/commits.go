package loadgen

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// CommitSpec describes an offset commit load. The groups take turns at a fixed rate, and each
// commit covers all partitions of the topic.
type CommitSpec struct {
	Topic              string
	Groups, Partitions int
	Clients            int     // connections; each has one commit in flight
	Rate               float64 // total commits per second; 0 is unlimited
	Duration           time.Duration
}

// commitVersion is an OffsetCommit version that identifies topics by name, as most clients do.
const commitVersion = 9

// Commit runs the spec and reports commits as requests, and offsets as records. All commits go to
// c.Address, so the cluster must have a single broker.
func (c Cluster) Commit(ctx context.Context, s CommitSpec) (*Report, error) {
	if err := c.awaitCoordinator(ctx, s.Topic); err != nil {
		return &Report{}, err
	}
	interval := time.Duration(0)
	if s.Rate > 0 {
		interval = time.Duration(float64(time.Second) * float64(s.Clients) / s.Rate)
	}
	return c.run(ctx, spreadClients(s.Clients, []string{c.Address}),
		func(ctx context.Context, i int, conn *Conn) (*Report, error) {
			r := &Report{}
			req := s.request()
			start := time.Now()
			p := pacer{start: start, interval: interval}
			for n := 0; time.Since(start) < s.Duration && ctx.Err() == nil; n++ {
				due := p.wait(ctx) // the scheduled time, from which latency counts
				req.Group = fmt.Sprintf("%s-%d", s.Topic, (i+n*s.Clients)%s.Groups)
				for at := range req.Topics[0].Partitions {
					req.Topics[0].Partitions[at].Offset = int64(n)
				}
				if err := conn.commit(req); err != nil {
					return r, err
				}
				r.Latency.Add(time.Since(due))
				r.Requests++
				r.Records += int64(s.Partitions)
			}
			return r, nil
		})
}

func (s CommitSpec) request() *kmsg.OffsetCommitRequest {
	req := kmsg.NewPtrOffsetCommitRequest()
	t := kmsg.NewOffsetCommitRequestTopic()
	t.Topic = s.Topic
	for p := range s.Partitions {
		partition := kmsg.NewOffsetCommitRequestTopicPartition()
		partition.Partition = int32(p)
		t.Partitions = append(t.Partitions, partition)
	}
	req.Topics = append(req.Topics, t)
	return req
}

func (c *Conn) commit(req *kmsg.OffsetCommitRequest) error {
	resp, err := c.do(req, commitVersion)
	if err != nil {
		return err
	}
	for _, t := range resp.(*kmsg.OffsetCommitResponse).Topics {
		for _, p := range t.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return fmt.Errorf("commit of group %s in partition %d of %s: %w", req.Group, p.Partition, t.Topic, err)
			}
		}
	}
	return nil
}

// awaitCoordinator triggers the creation of the offsets topic, and commits with enough different
// groups to confirm that all its partitions are loaded.
func (c Cluster) awaitCoordinator(ctx context.Context, topic string) error {
	conn, err := c.Connect(ctx, c.Address)
	if err != nil {
		return err
	}
	defer conn.Close()
	req := CommitSpec{Topic: topic, Partitions: 1}.request()
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for i := 0; i < 200; { // the offsets topic has 50 partitions
		find := kmsg.NewPtrFindCoordinatorRequest()
		find.CoordinatorKeys = []string{topic}
		if _, err := conn.Do(find); err != nil { // only to create the offsets topic
			return err
		}
		req.Group = fmt.Sprintf("%s-%d", topic, i)
		err := conn.commit(req)
		switch {
		case err == nil:
			i++
		case !kerr.IsRetriable(err):
			return err
		default:
			select {
			case <-ctx.Done():
				return fmt.Errorf("%w: %w", ctx.Err(), err)
			case <-time.After(20 * time.Millisecond):
			}
		}
	}
	return nil
}
