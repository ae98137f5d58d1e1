package subject

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// Cluster is a cluster of three combined broker and controller nodes on this machine. Topics have
// three replicas and min.insync.replicas=2; all other settings are the defaults. See also Options.IsSingleNode.
type Cluster struct {
	Name    string
	Nodes   []*Subject // the brokers under test; node ID i+1 is at index i
	Binary  string     // that runs a node
	Proxies []*Proxy   // in front of the inter-broker listener of each node, if Options.Proxied is set
}

// NodeDir returns the Subject.Dir of the node at an index of the cluster that StartCluster starts.
func NodeDir(dir, name string, index int) string {
	return filepath.Join(dir, name, fmt.Sprint("node", index+1))
}

// nodePorts are the ports of one node at its IP address. The last two are used only with proxies.
type nodePorts struct{ ip, client, controller, broker, brokerProxy string }

func (p nodePorts) address(port string) string { return p.ip + ":" + port }

// listeners returns the settings of the node's listeners.
func (p nodePorts) listeners(proxied bool) []string {
	client := "PLAINTEXT://" + p.address(p.client)
	listeners := "listeners=" + client + ",CONTROLLER://" + p.address(p.controller)
	if !proxied {
		return []string{listeners, "advertised.listeners=" + client}
	}
	return []string{
		listeners + ",INTERNAL://" + p.address(p.broker),
		"advertised.listeners=" + client + ",INTERNAL://" + p.address(p.brokerProxy),
		"inter.broker.listener.name=INTERNAL",
		"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT",
	}
}

// StartCluster starts a cluster of "moldau", "baseline" or "kafka" with its data under dir, and waits until
// all nodes respond. The caller must stop it.
func StartCluster(ctx context.Context, name string, o Options, dir string) (*Cluster, error) {
	nodes := 3
	if o.IsSingleNode {
		nodes = 1
	}
	binary, err := buildSubject(name, o, filepath.Join(dir, name))
	if err != nil {
		return nil, err
	}
	if err := o.prepareTLS(filepath.Join(dir, name)); err != nil {
		return nil, err
	}
	const portsPerNode = 4
	free, err := FreePorts(portsPerNode * nodes)
	if err != nil {
		return nil, err
	}
	var ports []nodePorts
	var voters []string
	for p := range slices.Chunk(free, portsPerNode) {
		o.Host = len(ports) + 1
		node := nodePorts{ip: o.ip(), client: p[0], controller: p[1], broker: p[2], brokerProxy: p[3]}
		ports = append(ports, node)
		voters = append(voters, fmt.Sprintf("%d@%s", len(ports), node.address(node.controller)))
	}
	c := &Cluster{Name: name, Binary: binary}
	for i, p := range ports {
		nodeOptions := o
		nodeOptions.Host = i + 1
		nodeOptions.Settings = slices.Concat([]string{
			"process.roles=broker,controller", fmt.Sprint("node.id=", i+1), "controller.listener.names=CONTROLLER",
			"controller.quorum.voters=" + strings.Join(voters, ","), fmt.Sprint("default.replication.factor=", nodes),
			fmt.Sprint("min.insync.replicas=", min(nodes, 2)),
		}, p.listeners(o.Proxied), o.Settings)
		c.Nodes = append(c.Nodes, newSubject(name, binary, p.client, nodeOptions, NodeDir(dir, name, i)))
		if !o.Proxied {
			continue
		}
		c.Proxies = append(c.Proxies, &Proxy{address: p.address(p.brokerProxy), target: p.address(p.broker)})
		if err := c.Proxies[i].Start(); err != nil {
			c.Stop()
			return nil, err
		}
	}
	errs := make([]error, nodes)
	var wg sync.WaitGroup
	for i, n := range c.Nodes { // no node is ready before the others have started
		wg.Go(func() { errs[i] = n.Launch(ctx) })
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		c.Stop()
		return nil, err
	}
	return c, nil
}

// Stop kills the nodes. A controlled shutdown of the last nodes would only wait for a quorum.
func (c *Cluster) Stop() {
	for _, n := range c.Nodes {
		n.Crash()
	}
	for _, p := range c.Proxies {
		p.Stop()
	}
}

// Crash kills the broker with SIGKILL, if it is running. Launch starts it again.
func (s *Subject) Crash() {
	if s.child == nil || s.child.HasExited() {
		return
	}
	if broker, err := os.FindProcess(s.PID); err == nil {
		_ = broker.Kill() // fails only if it has already exited
	}
	s.Stop() // ends the wrapper that has started Apache Kafka's JVM
}

// Addresses returns the host:port of every node.
func (c *Cluster) Addresses() (all []string) {
	for _, n := range c.Nodes {
		all = append(all, n.Endpoint.Address)
	}
	return all
}

// CPUTimes returns the user and system time of each node.
func (c *Cluster) CPUTimes() ([]time.Duration, error) {
	times := make([]time.Duration, len(c.Nodes))
	for i, n := range c.Nodes {
		var err error
		if times[i], err = n.CPUTime(); err != nil {
			return nil, err
		}
	}
	return times, nil
}

// CPUTime returns the sum of CPUTimes.
func (c *Cluster) CPUTime() (total time.Duration, err error) {
	times, err := c.CPUTimes()
	for _, t := range times {
		total += t
	}
	return total, err
}

// RunTime returns the CPU time of the running threads of all nodes. Unlike CPUTimes, it is exact
// enough for an idle cluster. It requires Linux. A thread that exits takes its time with it, so the
// difference of two readings can be too low.
func (c *Cluster) RunTime() (total time.Duration, err error) {
	for _, n := range c.Nodes {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", n.PID)) // the pattern is valid
		if len(threads) == 0 {
			return 0, fmt.Errorf("process %d has no scheduler statistics in /proc", n.PID)
		}
		for _, path := range threads {
			text, err := os.ReadFile(path)
			if errors.Is(err, os.ErrNotExist) { // the thread has just exited
				continue
			}
			if err != nil {
				return 0, err
			}
			var nanoseconds int64
			if _, err := fmt.Sscan(string(text), &nanoseconds); err != nil {
				return 0, fmt.Errorf("%s: %w", path, err)
			}
			total += time.Duration(nanoseconds)
		}
	}
	return total, nil
}

// MemoryMax returns the largest value that measure, such as (*Process).Memory, gives for any node.
func (c *Cluster) MemoryMax(measure func(*Process) (int64, error)) (int64, error) {
	sizes := make([]int64, len(c.Nodes))
	for i, n := range c.Nodes {
		var err error
		if sizes[i], err = measure(&n.Process); err != nil {
			return 0, err
		}
	}
	return slices.Max(sizes), nil
}
