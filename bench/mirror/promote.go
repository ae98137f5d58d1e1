package mirror

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	promotedTopic      = "wide"
	promotedPartitions = 1000
	// promotionSecondsMax is the target. It includes the second for which the source must be at rest.
	promotionSecondsMax = 5
)

// measurePromotion times `moldau mirror promote`, which ends the copying and makes the copies
// writable, for a mirror that has caught up with its source cluster.
func (s *session) measurePromotion(ctx context.Context) error {
	fmt.Fprintln(s.progress, "measuring a promotion")
	p, err := s.startPair(ctx)
	if err != nil {
		return err
	}
	defer p.close()
	if err := p.fillPromotedTopic(ctx); err != nil {
		return err
	}
	if _, err := p.command(ctx, "create", "bench", "--topics", promotedTopic); err != nil {
		return err
	}
	if err := p.awaitCopy(ctx, promotedTopic, promotedPartitions); err != nil {
		return err
	}
	began := time.Now()
	if _, err := p.command(ctx, "promote", "bench", "--wait", "1m"); err != nil {
		return err
	}
	s.metrics.AtMost(promotionSecondsMax, "promotion of 1,000 partitions", time.Since(began).Seconds(), "s")
	return nil
}

// fillPromotedTopic creates the topic in the source, with one record in each partition.
func (p *pair) fillPromotedTopic(ctx context.Context) error {
	if err := p.source.Endpoint.CreateTopic(ctx, promotedTopic, promotedPartitions, nil /* config */); err != nil {
		return err
	}
	producer, err := connect(p.source)
	if err != nil {
		return err
	}
	defer producer.Close()
	var records []*kgo.Record
	for index := range int32(promotedPartitions) {
		records = append(records, &kgo.Record{Topic: promotedTopic, Partition: index})
	}
	return producer.ProduceSync(ctx, records...).FirstErr()
}
