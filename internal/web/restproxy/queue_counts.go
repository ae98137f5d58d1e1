package restproxy

import (
	"cmp"
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/core/access"
)

type queueCounts struct {
	Name     string `json:"name"`
	Ready    int64  `json:"ready"`
	InFlight int64  `json:"in_flight"`
	Delayed  int64  `json:"delayed"`
	IsPaused bool   `json:"paused"`
	// Demand counts the records that workers can work on now. An autoscaler reads only one number.
	Demand int64 `json:"demand"`
}

// countQueue fails unless all partitions are counted, so that an autoscaler does not act on a part.
func (rq *request) countQueue() error {
	name := rq.r.PathValue("queue")
	q := rq.query()
	requested := q.topics()
	if err := cmp.Or(q.finish(), rq.authorize(access.Describe, access.Group, name)); err != nil {
		return err
	}
	if err := rq.borrowClient(unmetered); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(rq.ctx, operationTimeout)
	defer cancel()
	topics, err := rq.client.queueTopics(ctx, name, requested, 0 /* ageMax */)
	if err != nil {
		return err
	}
	for _, topic := range topics {
		if err := rq.authorize(access.Describe, access.Topic, topic); err != nil {
			return err
		}
	}
	counted := rq.client.queue.Queue
	counted.Topics = topics
	d := queue.DescribeBacklog(ctx, rq.client.admin, counted, time.Now())
	if d.IsPartial {
		return errorf(codeUnavailable, "%s", d.Problems[0])
	}
	counts := queueCounts{Name: name, Ready: d.Ready, InFlight: d.InFlight, Delayed: d.Delayed, IsPaused: d.IsPaused}
	counts.Demand = d.InFlight
	if !d.IsPaused {
		counts.Demand += d.Ready
	}
	rq.respond(http.StatusOK, counts)
	return nil
}

// topics returns the topics of a queue that the request names, or nil.
func (q *query) topics() []string {
	if list := q.text("topic", ""); list != "" {
		return strings.Split(list, ",")
	}
	return nil
}
