package command

import (
	"slices"
	"strings"
	"testing"
)

func TestParsePartitions(t *testing.T) {
	for list, want := range map[string][]int32{
		"0":         {0},
		"3,1,1":     {1, 3},
		"0,2-4":     {0, 2, 3, 4},
		"5-5":       {5},
		"1-2,2-3,0": {0, 1, 2, 3},
	} {
		got, err := ParsePartitions(strings.Split(list, ","))
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%q: %v, %v, want %v", list, got, err, want)
		}
	}
	if got, err := ParsePartitions(nil); err != nil || got != nil {
		t.Errorf("empty list: %v, %v, want nil (all partitions)", got, err)
	}
	for _, list := range []string{"", "a", "-1", "3-1", "1-", "0-4000000", "2147483648"} {
		if got, err := ParsePartitions([]string{list}); err == nil {
			t.Errorf("%q: %v, want an error", list, got)
		}
	}
}
