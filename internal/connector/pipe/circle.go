package pipe

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
)

// checkNeighbors warns if the output of the pipe returns to it through other running pipes of its cluster, or if
// it shares a table with one. It does not refuse, because a filter may end each record's round, and the keys of
// two pipes may differ.
func (p *Pipe) checkNeighbors(ctx context.Context, cl *admin.Client) error {
	stored, err := cl.PipeDefinitions(ctx)
	if err != nil {
		return err
	}
	pipes := map[string]definition{}
	for name, encoded := range stored {
		if d, ok := decodeDefinition(encoded); ok && d.Context == "" && d.Until == "" {
			pipes[name] = d
		}
	}
	if findCircle(pipes, p.runner.Name) == nil && findSharers(pipes, p.runner.Name) == nil {
		return nil
	}
	reports, err := cl.ListConnectors(ctx, admin.Pipes, time.Now())
	if err != nil {
		return err
	}
	for _, s := range reports {
		if s.Name != p.runner.Name && (s.State == admin.ConnectorDown || s.State == admin.ConnectorStopped) {
			delete(pipes, s.Name)
		}
	}
	if circle := findCircle(pipes, p.runner.Name); circle != nil {
		p.warn(fmt.Sprintf("the pipes %s form a circle, in which records multiply unless a filter drops them",
			strings.Join(circle, ", ")))
	}
	for _, other := range findSharers(pipes, p.runner.Name) {
		p.warn(fmt.Sprintf("the pipe %s writes to a destination of this one, where --mode table deletes the rows "+
			"of other writers that have the same keys", other))
	}
	return nil
}

// findSharers returns the pipes that have a destination in common with one, if either is a table.
func findSharers(pipes map[string]definition, name string) (others []string) {
	own := pipes[name]
	isShared := func(topic string) bool { return slices.Contains(own.topics(), topic) }
	for _, other := range slices.Sorted(maps.Keys(pipes)) {
		if d := pipes[other]; other != name && (own.IsTable || d.IsTable) && slices.ContainsFunc(d.topics(), isShared) {
			others = append(others, other)
		}
	}
	return others
}

// findCircle returns the pipes through which the output of first reaches it again, or nil.
func findCircle(pipes map[string]definition, first string) []string {
	names := slices.Sorted(maps.Keys(pipes))
	isReached := map[string]bool{}
	for paths := [][]string{{first}}; len(paths) > 0; paths = paths[1:] {
		path := paths[0]
		for _, name := range names {
			if isReached[name] || !pipes[path[len(path)-1]].feeds(pipes[name]) {
				continue
			}
			if name == first {
				return path
			}
			isReached[name] = true
			paths = append(paths, append(slices.Clip(path), name))
		}
	}
	return nil
}

func (d definition) feeds(next definition) bool {
	isInput := func(topic string) bool { return next.TopicIDs[topic] != "" }
	return slices.ContainsFunc(d.topics(), isInput)
}
