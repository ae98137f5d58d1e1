package assignor

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/moldau/moldau/internal/proto/ident"
)

// TestSimple changes a share group step by step, and checks each assignment.
func TestSimple(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		topics := []ident.TopicID{{1}, {2}, {3}}
		isHomogeneous := rapid.Bool().Draw(t, "homogeneous")
		owned := map[string]Assignment{}
		for range 4 {
			assignable := map[ident.TopicID][]int32{}
			for _, topic := range topics {
				partitions := rapid.SliceOfNDistinct(rapid.Int32Range(0, 7), 0, 5, rapid.ID).Draw(t, "partitions")
				assignable[topic] = slices.Sorted(slices.Values(partitions))
			}
			members := make([]Member, rapid.IntRange(1, 20).Draw(t, "members"))
			for i := range members {
				id := fmt.Sprintf("m%02d", i)
				members[i] = Member{ID: id, Topics: topics, Owned: owned[id]}
				if !isHomogeneous {
					members[i].Topics = topics[rapid.IntRange(0, 3).Draw(t, "first topic"):]
				}
			}
			result := Simple(members, assignable)
			checkShares(t, members, assignable, result)
			if isHomogeneous {
				checkShareBalance(t, result)
			}
			for i := range members {
				members[i].Owned = result[i]
				owned[members[i].ID] = result[i]
			}
			if again := Simple(members, assignable); !reflect.DeepEqual(again, result) {
				t.Fatalf("without a change, %v became %v", result, again)
			}
		}
	})
}

// checkShares verifies that the subscribed partitions, and no others, are assigned, that those of a
// topic have equally many members, and that no member is idle without need.
func checkShares(t *rapid.T, members []Member, assignable map[ident.TopicID][]int32, result []Assignment) {
	holders := map[ident.TopicID]map[int32]int{}
	for i, m := range members {
		available := 0
		for _, topic := range m.Topics {
			available += len(assignable[topic])
			if holders[topic] == nil {
				holders[topic] = map[int32]int{}
			}
		}
		if available > 0 && len(result[i]) == 0 {
			t.Fatalf("%s is idle", m.ID)
		}
		for topic, partitions := range result[i] {
			isAscending := slices.Equal(partitions, slices.Compact(slices.Sorted(slices.Values(partitions))))
			if !slices.Contains(m.Topics, topic) || !isAscending {
				t.Fatalf("%s has %v", m.ID, result[i])
			}
			for _, p := range partitions {
				holders[topic][p]++
			}
		}
	}
	for topic, counts := range holders {
		isCovered := slices.Equal(slices.Sorted(maps.Keys(counts)), assignable[topic])
		isEven := len(slices.Compact(slices.Collect(maps.Values(counts)))) <= 1
		if !isCovered || !isEven {
			t.Fatalf("the partitions %v have these numbers of members: %v", assignable[topic], counts)
		}
	}
}

func checkShareBalance(t *rapid.T, result []Assignment) {
	loads := make([]int, len(result))
	for i, a := range result {
		for _, partitions := range a {
			loads[i] += len(partitions)
		}
	}
	if slices.Max(loads)-slices.Min(loads) > 1 {
		t.Fatalf("the members have %v partitions", loads)
	}
}

func TestSimpleMovesOnlyWhatANewMemberNeeds(t *testing.T) {
	topic := ident.TopicID{1}
	topics := []ident.TopicID{topic}
	got := Simple([]Member{
		{ID: "a", Topics: topics},
		{ID: "b", Topics: topics, Owned: Assignment{topic: {1, 3, 5}}},
		{ID: "c", Topics: topics, Owned: Assignment{topic: {0, 2, 4}}},
	}, map[ident.TopicID][]int32{topic: indexes(6)})
	want := []Assignment{{topic: {4, 5}}, {topic: {1, 3}}, {topic: {0, 2}}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
