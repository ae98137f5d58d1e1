package cluster

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/moldau/moldau/bench/company"
	"github.com/moldau/moldau/bench/subject"
)

// firstSyncs is the time after which new logs have been synced once. That costs more than later syncs.
const firstSyncs = 12 * time.Second

// companyRuns holds the samples of the workload of package company.
type companyRuns struct{ cores, memory, anonymous, diskWrites, rate subject.Runs }

// smallCompany measures the cost of that workload on each cluster.
func (b *benchmark) smallCompany(ctx context.Context) error {
	var runs companyRuns
	err := b.repeat(func(c *subject.Cluster) error {
		var topics []string
		for range company.Topics {
			topic, err := b.createTopic(ctx, c, company.Partitions)
			if err != nil {
				return err
			}
			topics = append(topics, topic)
		}
		err := b.measureCompany(ctx, c, topics, &runs)
		for _, topic := range topics {
			err = cmp.Or(err, c.Nodes[0].Endpoint.DeleteTopic(ctx, topic))
		}
		return err
	})
	b.reportWithoutTarget("company: CPU of all nodes", "cores", &runs.cores)
	b.reportWithoutTarget("company: memory of all nodes", "MiB", &runs.memory)
	b.reportWithoutTarget("company: anonymous part of that", "MiB", &runs.anonymous)
	b.reportWithoutTarget("company: disk writes of the machine", "per second", &runs.diskWrites)
	b.reportWithoutTarget("company: delivered", "records/s", &runs.rate)
	return err
}

func (b *benchmark) measureCompany(ctx context.Context, c *subject.Cluster, topics []string, runs *companyRuns) error {
	co, err := company.Start(ctx, c, topics)
	if err != nil {
		return err
	}
	defer co.Stop()
	err = b.result.Warmups.Run(c.Nodes[0], subject.WarmupSpec{
		Workload: "company",
		Unit:     "CPU (cores)",
		Limit:    b.warmup,
		Progress: b.progress,
		Round:    func(d time.Duration) (float64, error) { return coresDuring(co, c, d) },
	})
	if err != nil {
		return err
	}
	if _, err := coresDuring(co, c, min(b.idle, firstSyncs)); err != nil {
		return err
	}
	writesBefore := diskWrites()
	deliveredBefore := co.Delivered()
	cores, err := coresDuring(co, c, b.idle)
	if err != nil {
		return err
	}
	rate := (co.Delivered() - deliveredBefore) / b.idle.Seconds()
	memory, err := totalMiB(c, (*subject.Process).Memory)
	anonymous, anonymousErr := totalMiB(c, (*subject.Process).AnonymousMemory)
	writes := float64(diskWrites()-writesBefore) / b.idle.Seconds()
	runs.cores.Add(c.Name, cores)
	runs.memory.Add(c.Name, memory)
	runs.anonymous.Add(c.Name, anonymous)
	runs.diskWrites.Add(c.Name, writes)
	runs.rate.Add(c.Name, rate)
	fmt.Fprintf(b.progress, "company on %s: %.2f cores, %.0f disk writes a second\n", c.Name, cores, writes)
	return cmp.Or(err, anonymousErr)
}

// diskWrites returns the write requests that the machine's disks have completed, or 0 if Linux does
// not tell. They include the flushes of a disk's cache.
func diskWrites() (total int64) {
	const writesField = 4                            // see Documentation/block/stat.rst of Linux
	disks, _ := filepath.Glob("/sys/block/*/device") // a device that is stacked on others lacks this link
	for _, disk := range disks {
		stat, _ := os.ReadFile(filepath.Join(filepath.Dir(disk), "stat"))
		if fields := strings.Fields(string(stat)); len(fields) > writesField {
			n, _ := strconv.ParseInt(fields[writesField], 10, 64)
			total += n
		}
	}
	return total
}

// coresDuring waits for d, and returns the average number of cores that the nodes have used.
func coresDuring(co *company.Company, c *subject.Cluster, d time.Duration) (float64, error) {
	before, err := c.CPUTime()
	if err != nil {
		return 0, err
	}
	if err := co.Wait(d); err != nil {
		return 0, err
	}
	after, err := c.CPUTime()
	return (after - before).Seconds() / d.Seconds(), err
}

// totalMiB adds up one kind of memory over all nodes.
func totalMiB(c *subject.Cluster, measure func(*subject.Process) (int64, error)) (total float64, err error) {
	for _, n := range c.Nodes {
		size, err := measure(&n.Process)
		if err != nil {
			return 0, err
		}
		total += float64(size) / (1 << 20)
	}
	return total, nil
}
