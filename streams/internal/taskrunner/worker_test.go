package taskrunner

import (
	"regexp"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
)

func TestTaskIsClosedIfOnePatternTopicReplacesAnother(t *testing.T) {
	t.Parallel()
	source := Source{Topic: "in.*", Pattern: regexp.MustCompile("in.*"), Flow: &Flow{}}
	i := New(memory.New(), &Plan{Subs: []Subtopology{{Sources: []Source{source}}}}, Config{})
	i.setPattern("in-new", source.Pattern)
	i.setPartitionCount("in-new", 1)
	w := newWorker(t.Context(), i, "" /* transactionalID */)
	for _, topic := range []string{"in-new", "in-old"} {
		in := &inputPartition{source: source, queue: newQueue(moldau.TopicPartition{Topic: topic}, TaskID{})}
		w.tasks = []*Task{{worker: w, sub: &i.plan.Subs[0], inputs: []*inputPartition{in}, cancel: func() {}}}
		if err := w.revokeTasks([]TaskID{{}}); err != nil {
			t.Fatal(err)
		}
		if isOpen := w.isOpen(TaskID{}); isOpen != (topic == "in-new") {
			t.Errorf("a task that reads %s is open: %t", topic, isOpen)
		}
	}
}
