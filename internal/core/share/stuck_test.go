package share

import (
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// workOnce works for a second on one record, and fails if that is among the first hundred.
func (q *testQueue) workOnce() (offset moldau.Offset, ok bool) {
	a := q.worker.fetch(q.t, q.at, q.Partition, &q.log)
	if a.Records == 0 {
		return 0, false
	}
	q.Written(q.at, a.Version)
	q.Send(q.at, a)
	q.at = q.at.Add(time.Second)
	offset = a.Ranges[0].First
	ack := Acknowledgement{First: offset, Last: offset, Types: []int8{Accept}}
	if offset < 100 {
		ack.Types[0] = Release
	}
	if _, code := q.Acknowledge(q.at, q.worker.member, Acknowledgements{Batches: []Acknowledgement{ack}}); code != errcode.None {
		q.t.Fatal(code)
	}
	return offset, true
}

func TestStuckRecordsGetATenthOfABusyConsumer(t *testing.T) {
	q := newTestQueue(t, func(c *config.ShareDelivery) {
		c.IsQueue = false
		c.HasDeadLetterTopic = false
	})
	q.worker.maxRecords = 1
	q.produce(100, "bad")
	for range 700 { // without other records, the stuck ones never wait for their turn
		if _, ok := q.workOnce(); !ok {
			t.Fatal("the consumer is idle")
		}
	}
	q.produce(900, "good")
	failures := 0
	for range 1000 {
		if offset, _ := q.workOnce(); offset < 100 {
			failures++
		}
	}
	if failures < 99 || failures > 101 {
		t.Errorf("%d of 1000 deliveries were of stuck records", failures)
	}
}
