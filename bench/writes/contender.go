package writes

import (
	"context"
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
	trustStore string // empty without TLS
	topics     int    // created so far
}

// start starts the cluster of a program. The caller must stop it.
func (b *benchmark) start(ctx context.Context, p program) (*contender, error) {
	name := moldau
	// Space is freed within a run, or right after it.
	settings := []string{"log.retention.check.interval.ms=1000", "log.segment.delete.delay.ms=50"}
	if p.label == kafka {
		name = kafka
	}
	o := subject.Options{
		Moldau:   p.path,
		Kafka:    p.path,
		Heap:     "1g",
		Settings: settings,
		TLS:      b.hasTLS,
	}
	dir := filepath.Join(b.dir, "clusters", p.label)
	c := &contender{program: p}
	if b.hasTLS {
		c.trustStore = subject.TrustStore(dir, name)
	}
	var err error
	if c.cluster, err = startNodes(ctx, b.nodes, name, o, dir); err != nil {
		return nil, err
	}
	c.Cluster = c.cluster.Nodes[0].Endpoint
	if err := c.cluster.AwaitInSync(ctx); err != nil {
		c.cluster.Stop()
		return nil, err
	}
	return c, nil
}

func startNodes(ctx context.Context, nodes int, name string, o subject.Options, dir string) (*subject.Cluster, error) {
	if nodes > 1 {
		return subject.StartCluster(ctx, name, o, dir)
	}
	node, err := subject.Start(ctx, name, o, dir)
	return &subject.Cluster{Name: name, Nodes: []*subject.Subject{node}}, err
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

// bytesWritten returns what the devices of the nodes have written so far.
func (c *contender) bytesWritten() (int64, error) {
	var dirs []string
	for _, n := range c.cluster.Nodes {
		dirs = append(dirs, filepath.Join(n.Dir, "data"))
	}
	return deviceBytesWritten(dirs)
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
