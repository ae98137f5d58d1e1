package memory

import (
	"context"
	"maps"
)

// Configs returns the configs that were set for topics. They have no effect.
func (c *Cluster) Configs(ctx context.Context, topics []string) (map[string]map[string]string, error) {
	all := make(map[string]map[string]string)
	return all, c.serve(ctx, "DescribeConfigs", func() error {
		for _, topic := range topics {
			all[topic] = maps.Clone(c.mu.configs[topic])
		}
		return nil
	})
}

// SetConfigs sets some configs of a topic.
func (c *Cluster) SetConfigs(ctx context.Context, topic string, configs map[string]string) error {
	return c.serve(ctx, "IncrementalAlterConfigs", func() error {
		if c.mu.configs[topic] == nil {
			c.mu.configs[topic] = make(map[string]string)
		}
		maps.Copy(c.mu.configs[topic], configs)
		return nil
	})
}
