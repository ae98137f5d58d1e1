package main

import (
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// payment is a card payment. The record key is the card number.
type payment struct {
	Amount float64 `json:"amount"`
	At     string  `json:"at"` // the merchant
}

// suspicion is a large payment shortly after a trial payment, which suggests a stolen card.
type suspicion struct {
	payment
	Trial payment `json:"trial"`
}

const (
	maxTrialAmount = 1.00
	minLargeAmount = 500.00
	trialWindow    = 10 * time.Minute
)

var (
	trials = streams.NewKeyValueStore("trials", serde.String, serde.JSON[payment]())
	expiry = streams.NewTimers("trials-expiry", serde.String)
)

// fraud reports large payments within ten minutes of a tiny one on the same card.
func fraud(b *streams.Builder) {
	payments := streams.Source(b, "payments", serde.String, serde.JSON[payment]())
	streams.Process(payments, func() streams.Processor[string, payment, string, suspicion] { return &fraudDetector{} },
		streams.WithStores(trials, expiry)).To("suspicions")
}

// fraudDetector stores each card's last trial payment until its timer fires.
type fraudDetector struct {
	trials *streams.KeyValueHandle[string, payment]
	expiry *streams.TimersHandle[string]
}

func (d *fraudDetector) Init(c *streams.ProcessorContext[string, suspicion]) error {
	d.trials = trials.Open(c)
	d.expiry = expiry.Open(c, func(card string, _ time.Time) error { return d.trials.Delete(card) })
	return nil
}

func (d *fraudDetector) Process(
	c *streams.ProcessorContext[string, suspicion], p streams.Record[string, payment],
) error {
	if p.Value.Amount <= maxTrialAmount {
		if err := d.expiry.Set(p.Key, p.Time().Add(trialWindow)); err != nil {
			return err
		}
		return d.trials.Put(p.Key, p.Value)
	}
	// A timer fires before its key gets a record with that event time or a later one, so a trial
	// that is still stored is less than ten minutes older than p.
	trial, tried, err := d.trials.Get(p.Key)
	if tried && p.Value.Amount >= minLargeAmount {
		c.Forward(streams.Record[string, suspicion]{
			Key:       p.Key,
			Value:     suspicion{p.Value, trial},
			Timestamp: p.Timestamp,
		})
	}
	return err
}
