package writes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/internal/client/loadgen"
)

// contender is the running cluster of one subject.
type contender struct {
	program
	loadgen.Cluster
	cluster    *subject.Cluster
	dataDirs   []string // of each node
	volumes    volumes
	trustStore string // empty without TLS
	topics     int    // created so far
}

// start starts the contender's cluster. The caller must call stop, also after an error.
func (b *benchmark) start(ctx context.Context, c *contender) (err error) {
	name := moldau
	if c.label == kafka {
		name = kafka
	}
	dir := filepath.Join(b.dir, "clusters", c.label)
	o := subject.Options{
		Moldau: c.path,
		Kafka:  c.path,
		Heap:   "1g",
		TLS:    b.hasTLS,
		// Space is freed within a run, or right after it.
		Settings: []string{"log.retention.check.interval.ms=1000", "log.segment.delete.delay.ms=50"},
	}
	if b.hasTLS {
		c.trustStore = subject.TrustStore(dir, name)
	}
	for node := range b.nodes {
		c.dataDirs = append(c.dataDirs, filepath.Join(subject.NodeDir(dir, name, node), "data"))
	}
	if b.disk != localDisk {
		for _, dataDir := range c.dataDirs {
			v, err := b.mountVolume(dataDir)
			if err != nil {
				return err
			}
			c.volumes = append(c.volumes, v)
		}
		if o.Moldau, err = hideDirtyPages(c.path, dir); err != nil {
			return err
		}
	}
	o.IsSingleNode = b.nodes == 1
	if c.cluster, err = subject.StartCluster(ctx, name, o, dir); err != nil {
		return err
	}
	c.Cluster = c.cluster.Nodes[0].Endpoint
	return c.cluster.AwaitInSync(ctx)
}

func (c *contender) stop() error {
	err := c.volumes.do("unlimit")
	if c.cluster != nil {
		c.cluster.Stop()
	}
	return errors.Join(err, c.volumes.close())
}

// createTopic creates a topic with a new name, and writes a record to each partition. That shows that the followers
// are fetching, and a log's first sync has more to do than later ones.
func (c *contender) createTopic(ctx context.Context, partitions int, config map[string]string) (string, error) {
	c.topics++
	name := fmt.Sprint("writes", c.topics)
	if err := c.CreateTopic(ctx, name, partitions, config); err != nil {
		return "", err
	}
	first := loadgen.Encode([]loadgen.Record{{Value: []byte("first"), Time: time.Now()}})
	batches := make([][]loadgen.Batch, partitions)
	for p := range batches {
		batches[p] = []loadgen.Batch{first}
	}
	return name, c.Fill(ctx, name, batches)
}

// recordProfile saves the CPU profile of a node for the next d.
func (c *contender) recordProfile(ctx context.Context, node int, d time.Duration, path string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	args := []string{
		"debug", "profile", "cpu", "-b", c.Address, "--node", fmt.Sprint(node),
		"--duration", d.String(), "--file", path,
	}
	if c.trustStore != "" {
		args = append(args, "--tls-ca", c.trustStore)
	}
	if out, err := exec.CommandContext(ctx, c.path, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("record a profile: %w: %s", err, out)
	}
	return nil
}
