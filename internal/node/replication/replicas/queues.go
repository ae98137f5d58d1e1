package replicas

import (
	"slices"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// queuesOf returns the queues that consume a topic.
func (rec *reconciler) queuesOf(topic string) []string {
	if rec.queues == nil {
		rec.queues = make(map[string][]string)
		for group := range rec.image.Resources(staterecord.GroupResource) {
			for _, consumed := range config.QueueTopics(rec.image.Config(group)) {
				rec.queues[consumed] = append(rec.queues[consumed], group.Name)
			}
		}
	}
	return rec.queues[topic]
}

// reconfigureQueueTopics follows a change of the configs of r. If that is a queue whose topics have changed,
// it tells their partitions.
func (rec *reconciler) reconfigureQueueTopics(old *metadata.Image, r metadata.Resource) {
	if r.Type != staterecord.GroupResource {
		return
	}
	before, after := config.QueueTopics(old.Config(r)), config.QueueTopics(rec.image.Config(r))
	if slices.Equal(before, after) {
		return
	}
	for _, topic := range slices.Concat(before, after) {
		rec.reconfigure(metadata.Resource{Type: staterecord.TopicResource, Name: topic})
	}
}
