package taskrunner

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/moldau/moldau"
)

// A result has the event time of its input, and Kafka applies retention.ms to that time. So does
// Moldau for a compacted topic. The results of an old backlog may then be deleted minutes after they were
// written.

// outputRetention is the retention.ms of an output topic, as of the start of the instance.
type outputRetention struct {
	topic    string
	millis   moldau.Timestamp
	isLogged atomic.Bool
}

// fetchOutputRetentions returns those of the output topics that delete records by their timestamps. They
// only serve a warning, so it omits those whose configs it cannot get, as without the permission.
func (i *Instance) fetchOutputRetentions(ctx context.Context) map[string]*outputRetention {
	topics := slices.Sorted(maps.Keys(i.plan.Outputs))
	topics = slices.DeleteFunc(topics, func(topic string) bool { return topic == dynamicTopics })
	if len(topics) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, optionalRequestTimeout)
	defer cancel()
	configs, _ := i.cluster.Configs(ctx, topics)
	all := make(map[string]*outputRetention)
	for topic, config := range configs {
		millis, err := strconv.ParseInt(config["retention.ms"], 10, 64)
		isLimited := err == nil && millis >= 0 && strings.Contains(config["cleanup.policy"], "delete")
		_, isMoldau := config["moldau.protected"]
		goesByTimestamps := !isMoldau || strings.Contains(config["cleanup.policy"], "compact")
		if isLimited && goesByTimestamps && config["message.timestamp.type"] != "LogAppendTime" {
			all[topic] = &outputRetention{topic: topic, millis: moldau.Timestamp(millis)}
		}
	}
	return all
}

var errExpiredOutput = errors.New("results have the event time of their input; to keep them, raise the topic's " +
	"retention.ms")

// check warns of the first record whose retention had ended by the last poll. r may be nil.
func (r *outputRetention) check(i *Instance, at moldau.Timestamp) {
	latest := i.poller.latest.Load()
	if r == nil || latest == nil || r.isLogged.Load() {
		return
	}
	age := moldau.Timestamp(latest.at.UnixMilli()) - at
	if age > r.millis && !r.isLogged.Swap(true) {
		i.log("results are older than the retention of their topic, so the brokers may delete them within minutes",
			errExpiredOutput, "topic", r.topic, "retention_ms", int64(r.millis), "timestamp", formatTime(at))
	}
}
