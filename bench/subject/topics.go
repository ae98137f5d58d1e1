package subject

import (
	"context"
	"fmt"
	"path/filepath"
)

// DeleteTopic deletes a topic and waits until its segments are gone, so that their removal is not
// charged to the next run.
func (c *Cluster) DeleteTopic(ctx context.Context, topic string) error {
	if err := c.Nodes[0].Endpoint.DeleteTopic(ctx, topic); err != nil {
		return err
	}
	return Retry(ctx, func() error {
		if segments := c.Segments(topic); len(segments) > 0 {
			return fmt.Errorf("%s is not removed", segments[0])
		}
		return nil
	})
}

// Segments returns the paths of a topic's segment files on all nodes, including those that await their removal.
func (c *Cluster) Segments(topic string) (all []string) {
	for _, n := range c.Nodes {
		segments, _ := filepath.Glob(filepath.Join(n.Dir, "data", topic+"-*", "*.log*")) // the pattern is valid
		all = append(all, segments...)
	}
	return all
}
