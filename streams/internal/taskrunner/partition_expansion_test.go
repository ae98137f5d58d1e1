package taskrunner

import (
	"regexp"
	"slices"
	"testing"

	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
)

// A member can be assigned the first partition of a new topic before it has seen that topic itself.
func TestAdoptPartOfANewTopic(t *testing.T) {
	source := Source{Topic: "in.*", Pattern: regexp.MustCompile("in.*")}
	sub := Subtopology{Sources: []Source{source}, Stores: []StoreSpec{{Name: "counts"}}}
	i := New(memory.New(), &Plan{Subs: []Subtopology{sub}}, Config{Application: "app"})
	i.setPattern("in", source.Pattern)
	i.setPartitionCount("in", 4)

	member{i}.Adopt(t.Context(), map[string]int32{"in": 1, "in-new": 1})
	if got := i.topicsOf(source); !slices.Equal(got, []string{"in", "in-new"}) {
		t.Errorf("the source reads %v, want both topics", got)
	}
	if n, _ := i.cachedPartitionCount("in-new"); n != 4 {
		t.Errorf("the new topic has %d partitions, want 4", n)
	}
}

// A sink that chooses topics partitions its keys by the same count.
func TestAdoptPartOfANewTopicWithoutStores(t *testing.T) {
	for _, isWritten := range []bool{false, true} {
		source := Source{Topic: "in.*", Pattern: regexp.MustCompile("in.*")}
		c := memory.New()
		if err := c.CreateTopics(t.Context(), []cluster.Topic{{Name: "in-new", Partitions: 4}}); err != nil {
			t.Fatal(err)
		}
		i := New(c, &Plan{Subs: []Subtopology{{Sources: []Source{source}}}}, Config{Application: "app"})
		if isWritten {
			i.setPartitionCount("in-new", 4)
		}

		member{i}.Adopt(t.Context(), map[string]int32{"in-new": 1})
		if n, _ := i.cachedPartitionCount("in-new"); n != 4 {
			t.Errorf("written before: %t; the new topic has %d partitions, want 4", isWritten, n)
		}
	}
}
