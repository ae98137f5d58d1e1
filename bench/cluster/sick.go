package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/moldau/moldau/bench/subject"
)

// unreachable measures a leader that clients and the controller can reach, but its followers
// cannot. The nodes reach each other through TCP proxies, and Silence makes the proxy of a broker
// listener keep its connections open but forward nothing.
func (b *benchmark) unreachable(ctx context.Context) error {
	// silence injects the fault into the node at an index, and returns the function that repairs
	// it.
	silence := func(c *subject.Cluster, node int) (func(context.Context) error, error) {
		resume := c.Proxies[node].Silence()
		return func(context.Context) error {
			resume()
			return nil
		}, nil
	}
	f := fault{name: "cutting a leader off from its followers", inject: silence}
	return b.withOwnCluster(ctx, "unreachable", subject.Options{Proxied: true}, func(c *subject.Cluster) error {
		return b.measureSickNode(ctx, c, f)
	})
}

// hungDisk measures a node whose file system is frozen.
func (b *benchmark) hungDisk(ctx context.Context) (err error) {
	if os.Geteuid() != 0 {
		fmt.Fprintln(b.progress, "skipping hung-disk: mounting and freezing a file system needs root")
		return nil
	}
	const name = "hung-disk"
	var mounts []string
	for node := range 3 {
		mount := filepath.Join(subject.NodeDir(filepath.Join(b.dir, name), "moldau", node), "data")
		if err := mountDisk(mount); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, runCommand("umount", mount)) }()
		mounts = append(mounts, mount)
	}
	hang := func(_ *subject.Cluster, node int) (func(context.Context) error, error) {
		thaw := func(context.Context) error { return runCommand("fsfreeze", "--unfreeze", mounts[node]) }
		return thaw, runCommand("fsfreeze", "--freeze", mounts[node])
	}
	return b.withOwnCluster(ctx, name, subject.Options{}, func(c *subject.Cluster) error {
		if err := b.measureSickNode(ctx, c, fault{name: "a broker's disk hangs", inject: hang}); err != nil {
			return err
		}
		f := fault{name: "the active controller's disk hangs", controller: true, inject: hang}
		return b.measureSickNode(ctx, c, f)
	})
}

// mountDisk mounts a new, empty file system at path.
func mountDisk(path string) error {
	if err := os.MkdirAll(path, 0o755); err != nil {
		return err
	}
	image := path + ".img"
	const lazy = "lazy_itable_init=1,lazy_journal_init=1"
	if err := runCommand("mkfs.ext4", "-q", "-m", "0", "-E", lazy, image, "2G"); err != nil {
		return err
	}
	return runCommand("mount", "-o", "loop,noinit_itable", image, path)
}

// measureSickNode reports the write stall after f: the longest wait of a record for its
// acknowledgement. Kafka does not recover from these faults, so the target is its stall after
// SIGSTOP of a broker, if that has been measured.
func (b *benchmark) measureSickNode(ctx context.Context, c *subject.Cluster, f fault) error {
	var stalls subject.Runs
	for range b.Reps {
		if err := b.measureStall(ctx, c, f, &stalls); err != nil {
			return err
		}
	}
	name := "write stall after " + f.name
	b.result.Metrics.Add(name+", moldau", stalls.Median[c.Name], "s")
	if kafka := b.silentStalls.Median["kafka"]; kafka > 0 {
		b.result.Metrics.AtMost(1, name+", ratio to Kafka's after SIGSTOP", stalls.Median[c.Name]/kafka, "×")
	}
	return nil
}

// withOwnCluster runs measure on a new Moldau cluster in a directory with the given name. It does
// nothing if Moldau is not measured.
func (b *benchmark) withOwnCluster(ctx context.Context, name string, o subject.Options,
	measure func(*subject.Cluster) error) error {
	shared := b.stopAllButMoldau() // the cluster that the other workloads use
	if shared == nil {
		return nil
	}
	if o.Moldau == "" {
		o.Moldau = shared.Binary
	}
	o.Sync = b.Sync
	dir := filepath.Join(b.dir, name)
	defer os.RemoveAll(dir)
	c, err := subject.StartCluster(ctx, "moldau", o, dir)
	if err != nil {
		return err
	}
	defer c.Stop()
	return measure(c)
}
