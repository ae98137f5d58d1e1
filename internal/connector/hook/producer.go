package hook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/kit/humanize"
)

const (
	// storeTimeout lets a sender hear of a failure before it gives up. GitHub waits for ten seconds.
	storeTimeout = 8 * time.Second

	bodyBytesMax     = 16 << 20
	bufferedBytesMax = 4 * bodyBytesMax
	// usualBatchBytes is the brokers' default, for a topic whose configs the user may not read.
	usualBatchBytes = 1 << 20
)

var errTimeout = fmt.Errorf("the brokers have not acknowledged a record within %v", storeTimeout)

// producer writes to a topic until the first failure.
type producer struct {
	client        *kgo.Client
	topic         string
	rules         admin.RecordRules
	batchBytesMax int
	stored        atomic.Int64
	failures      chan error // gets the first error that a new client may not have
}

func openProducer(ctx context.Context, runner *connector.Runner, topic string) (*producer, error) {
	first, err := runner.Kafka(ctx)
	if err != nil {
		return nil, err
	}
	defer first.Close()
	p := &producer{topic: topic, failures: make(chan error, 1)}
	if p.rules, err = p.readRules(ctx, first); err != nil {
		return nil, err
	}
	const least = 512 // that the client accepts
	p.batchBytesMax = min(max(cmp.Or(p.rules.BatchBytesMax, usualBatchBytes), least), 2*bodyBytesMax)
	p.client, err = kgo.NewClient(append(slices.Clip(first.Opts()),
		kgo.DefaultProduceTopic(topic),
		kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ProducerBatchMaxBytes(int32(p.batchBytesMax)),
		kgo.MaxBufferedBytes(bufferedBytesMax))...)
	return p, err
}

func (p *producer) readRules(ctx context.Context, client *kgo.Client) (admin.RecordRules, error) {
	cl := admin.NewClient(client)
	details, err := cl.TopicDetails(kadm.WithAuthorizedOps(ctx), p.topic)
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		err = connector.Stopf("create it with: moldau topic create "+humanize.ShellWord(p.topic),
			"the topic %s does not exist", p.topic)
	}
	if err != nil {
		return admin.RecordRules{}, err
	}
	return cl.RecordRules(ctx, details[p.topic]), nil
}

// isOutdated reports whether the topic is known to have other rules by now.
func (p *producer) isOutdated(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	rules, _ := p.readRules(ctx, p.client) // the next record meets the same error
	return rules.BatchBytesMax > 0 && rules != p.rules
}

// check finds a record for which the broker would reject the others of its batch too.
func (p *producer) check(r *kgo.Record) error {
	if size := admin.RecordSize(r); size > p.batchBytesMax {
		return fmt.Errorf("%w: its record has %d bytes, and the limit is %d", errTooLarge, size, p.batchBytesMax)
	}
	return p.rules.Check(r, time.Now())
}

// store returns nil once the brokers have acknowledged the record.
func (p *producer) store(r *kgo.Record, timeout <-chan time.Time) (err error) {
	storedBefore := p.stored.Load()
	done := make(chan error, 1)
	p.client.TryProduce(context.Background(), r, func(_ *kgo.Record, err error) { done <- err })
	select {
	case err = <-done:
	case <-timeout:
		err = errTimeout
	}
	if err == nil {
		p.stored.Add(1)
		return nil
	}
	// If only one partition is unavailable, a new client would fail the requests for the others.
	isPartial := errors.Is(err, errTimeout) && p.stored.Load() > storedBefore
	isPassing := isPartial || errors.Is(err, kgo.ErrMaxBuffered) || errors.Is(err, kerr.MessageTooLarge) ||
		errors.Is(err, kerr.InvalidRecord) || errors.Is(err, kerr.InvalidTimestamp)
	err = admin.TranslateFor(err, p.topic)
	if !isPassing {
		select {
		case p.failures <- err:
		default:
		}
	}
	return err
}

// close gives the records that are on their way a moment.
func (p *producer) close() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = p.client.Flush(ctx) // their requests get the error
	p.client.Close()
}
