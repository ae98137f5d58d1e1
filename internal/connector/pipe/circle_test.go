package pipe

import (
	"slices"
	"testing"
)

func TestFindCircle(t *testing.T) {
	from := func(topic string) map[string]string { return map[string]string{topic: "id"} }
	pipes := map[string]definition{
		"into":  {TopicIDs: from("web"), To: "a"},
		"split": {TopicIDs: from("a"), Destinations: []string{"b", "c"}},
		"out":   {TopicIDs: from("b"), To: "archive"},
		"back":  {TopicIDs: from("c"), To: "a"},
	}
	for name, want := range map[string][]string{"into": nil, "out": nil, "new": nil, "back": {"back", "split"}} {
		if got := findCircle(pipes, name); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}

func TestFindSharers(t *testing.T) {
	t.Parallel()
	pipes := map[string]definition{"a": {To: "x", IsTable: true}, "b": {Destinations: []string{"x", "y"}}, "c": {To: "y"}}
	if got := findSharers(pipes, "b"); len(got) != 1 || got[0] != "a" {
		t.Errorf("b shares a table with %q", got)
	}
}
