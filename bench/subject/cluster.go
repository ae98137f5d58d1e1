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
// three replicas and min.insync.replicas=2; all other settings are the defaults.
type Cluster struct {
	Name  string
	Nodes []*Subject // node ID i+1 at index i
}

// StartCluster starts a cluster of "moldau" or "kafka" with its data under dir, and waits until
// all nodes respond. The caller must stop it.
func StartCluster(ctx context.Context, name string, o Options, dir string) (*Cluster, error) {
	const nodes = 3
	ports, err := freePorts(2 * nodes) // for clients, then for controllers
	if err != nil {
		return nil, err
	}
	var voters []string
	for i, port := range ports[nodes:] {
		voters = append(voters, fmt.Sprintf("%d@127.0.0.1:%s", i+1, port))
	}
	binary, err := buildSubject(name, o, filepath.Join(dir, name))
	if err != nil {
		return nil, err
	}
	c := &Cluster{Name: name}
	for i := range nodes {
		node := o
		node.Settings = append([]string{
			"process.roles=broker,controller", fmt.Sprint("node.id=", i+1), "controller.listener.names=CONTROLLER",
			"controller.quorum.voters=" + strings.Join(voters, ","), "default.replication.factor=3", "min.insync.replicas=2",
			fmt.Sprintf("listeners=PLAINTEXT://127.0.0.1:%s,CONTROLLER://127.0.0.1:%s", ports[i], ports[nodes+i]),
		}, o.Settings...)
		c.Nodes = append(c.Nodes, newSubject(name, binary, ports[i], node, filepath.Join(dir, name, fmt.Sprint("node", i+1))))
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
}

// Crash kills the broker with SIGKILL, if it is running. Launch starts it again.
func (s *Subject) Crash() {
	if s.exited == nil {
		return
	}
	select {
	case <-s.exited:
		return
	default:
	}
	if broker, err := os.FindProcess(s.PID); err == nil {
		_ = broker.Kill() // fails only if it has already exited
	}
	s.Stop() // ends run-kafka
}

// Addresses returns the host:port of every node.
func (c *Cluster) Addresses() (all []string) {
	for _, n := range c.Nodes {
		all = append(all, n.Cluster.Address)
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
