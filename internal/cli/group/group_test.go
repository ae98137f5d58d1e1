package group

import (
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
)

// A partition without a committed offset has an unknown lag, not a lag of 0.
func TestFormatLagWithUncommittedPartitions(t *testing.T) {
	three := int64(3)
	known, unknown := admin.GroupPartition{Lag: &three}, admin.GroupPartition{}
	for want, g := range map[string]admin.GroupDescription{
		"0 records": {},
		"3 records": {Records: 3, Partitions: []admin.GroupPartition{known}},
		"at least 3 records, with 1 partition without a committed offset or a known end": {
			Lag:        admin.Lag{Records: 3, IsLowerBound: true},
			Partitions: []admin.GroupPartition{known, unknown},
		},
		"unknown, with 2 partitions without a committed offset or a known end": {
			Lag:        admin.UnknownLag(),
			Partitions: []admin.GroupPartition{unknown, unknown},
		},
	} {
		if got := formatLag(g); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestMalformedOffsetsAreRejected(t *testing.T) {
	for _, text := range []string{"t,0", "t,x,1", "t,0,-1", "", "# nothing"} {
		c := &command.CLI{Stdin: strings.NewReader(text)}
		if found, err := readOffsets(c, "-"); err == nil {
			t.Errorf("%q was read as %v", text, found)
		}
	}
}

func TestGroupListHelpNamesAllFilterValues(t *testing.T) {
	flags := newGroupList(new(command.CLI)).Flags()
	for name, value := range map[string]string{"type": "streams", "state": "Dead"} {
		if usage := flags.Lookup(name).Usage; !strings.Contains(usage, value) {
			t.Errorf("the help of --%s omits %s: %s", name, value, usage)
		}
	}
}
