package cli

import (
	"slices"
	"strings"
	"testing"
)

func TestStreamsListShowsStoppedApplication(t *testing.T) {
	s := newShell(t, "MOLDAU_BOOTSTRAP="+startTestBroker(t))
	if got := s.mustRun("", "streams", "list", "-o", "json"); got != "[]\n" {
		t.Errorf("an empty cluster: %q", got)
	}
	s.mustRun("", "topic", "create", "lines", "wordcount-counts-changelog")
	for _, group := range []string{"wordcount", "billing"} {
		s.mustRun("", "group", "seek", group, "--to", "start", "--topic", "lines")
	}
	_, rows, _ := strings.Cut(s.mustRun("", "streams", "list"), "\n")
	if !slices.Equal(strings.Fields(rows), []string{"wordcount", "Empty", "-", "1"}) {
		t.Errorf("rows: %q", rows)
	}
}
