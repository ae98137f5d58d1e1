package cli

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestPipeKeepsTablesRight(t *testing.T) {
	s := pipeShell(t, "log")
	s.mustRun("", "topic", "create", "in", "eu", "world", "-p", "1", "-c", "cleanup.policy=compact")
	s.mustRun(`{"key":"a","value":{"to":"world","ok":true},"headers":{"user":"ann"}}
		{"key":"a","value":{"to":"eu","ok":true}}
		{"key":"b","value":{"to":"eu","ok":true}}
		{"key":"b","value":{"to":"eu","ok":false},"headers":{"user":"bob"}}
		{"key":"a","value":null,"headers":{"user":"ann"}}`, "produce", "in", "--json")
	s.expectPipe(exitFailed, "choose a --mode", "p", "--topics", "in", "--to", "eu", "--filter", ".value.ok")
	for _, edit := range []string{"select(.value.ok)", ".value = (.value | select(.ok))", ".value.x = (.value.no | values)"} {
		s.expectPipe(exitFailed, "choose a --mode", "drop", "--topics", "in", "--to", "eu", "--map", edit)
	}
	s.expectPipe(exitOK, "written=4", "log", "--topics", "in", "--to", "log", "--filter", ".value.ok")

	route := []string{"p", "--topics", "in", "--to", ".value.to", "--filter", ".value.ok", "--map", ".value |= .to | .key |= ascii_upcase"}
	s.expectPipe(exitFailed, "would stay in the compacted topic <computed>", route...)
	route = append(route, "--mode", "table")
	s.expectPipe(exitUsage, "in --destinations", route...)
	s.expectPipe(exitFailed, "its destination is not in --destinations", append(route, "--destinations", "eu")...)
	route = append(route, "--destinations", "eu,world")
	for _, edit := range []string{".key = .value.to", "del(.. | .to?)", "def f: .key = 1; f"} {
		s.expectPipe(exitUsage, "must follow from the old key alone", append(route, "--map", edit)...)
	}
	s.expectPipe(exitOK, "written=10", route...)
	fewer := append(slices.Clone(route[:len(route)-1]), "eu")
	s.expectPipe(exitFailed, "belongs to a pipe that writes to eu, world", fewer...)
	s.expectRecords("eu", "%k=%v[%h]", "A=[] A=eu[] B=eu[] B=[] A=[]")
	s.expectRecords("world", "%k=%v[%h]", "A=world[user=ann] A=[] B=[] B=[] A=[]")
}

func TestPipeWarnsIfAKeyCanEndWithAnOldValue(t *testing.T) {
	s := pipeShell(t, "in", "out")
	s.mustRun("k:0\n", "produce", "in", "-K:")
	s.expectPipe(exitOK, "written=1", "old", "--topics", "in", "--to", "out")
	s.mustRun("", "topic", "alter", "in", "-p", "2", "--yes")
	// Whichever partition comes first, one of the two keys is overtaken.
	var input strings.Builder
	for i, key := range []string{"a", "b", "b", "a"} {
		fmt.Fprintf(&input, `{"key":%q,"partition":%d,"timestamp":%d,"value":1}`+"\n", key, i%2, 1000+i)
	}
	s.mustRun(input.String(), "produce", "in", "--json")
	for _, name := range []string{"old", "new"} {
		s.expectPipe(exitOK, "can end with an old value", name, "--topics", "in", "--to", "out")
	}
	s.expect("pipe status new", exitOK, "can end with an old value")
}
