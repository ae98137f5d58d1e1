package upgrade

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/test/support/secured"
	"github.com/moldau/moldau/test/support/subject"
)

// startStandby starts a single node that mirrors the topics and the group of the workload.
func (c *rollingCluster) startStandby(binary string, source []string, certificates *secured.Certificates) {
	file := filepath.Join(c.t.TempDir(), "source.properties")
	c.check(os.WriteFile(file, []byte(strings.Join([]string{
		"bootstrap.servers=" + strings.Join(source, ","),
		"security.protocol=SASL_SSL",
		"ssl.ca.location=" + certificates.CAFile(),
		"sasl.mechanism=SCRAM-SHA-512",
		"sasl.username=" + secured.Admin,
		"sasl.password=" + adminPassword,
	}, "\n")), 0o600))
	c.standby = subject.StartClusterOf(c.t, binary, 1,
		"moldau.mirror.prod.config="+file, "offsets.topic.num.partitions=3")[0]
	run(c.t, target{address: c.standby.Address},
		fmt.Sprintf("mirror create prod --topics %s|%s --groups %s", inputTopic, outputTopic, copyGroup))
}

// awaitSnapshot waits until the standby has a snapshot that is later than the call.
func (c *rollingCluster) awaitSnapshot() {
	c.t.Helper()
	began := time.Now()
	c.await("a new snapshot", func(context.Context) error {
		out, errs, _ := subject.RunCommand(c.t, "-b", c.standby.Address, "mirror", "status", "prod", "-o", "json")
		var status struct{ Snapshot struct{ TakenAt time.Time } }
		if json.Unmarshal([]byte(out), &status) != nil || !status.Snapshot.TakenAt.After(began) {
			time.Sleep(500 * time.Millisecond) // each attempt starts a process
			return errors.New(out + errs)
		}
		return nil
	})
}

// expectFailover kills the idle primary, and checks that the standby has its records and offsets.
func (c *rollingCluster) expectFailover() {
	c.awaitSnapshot()
	want := c.describeData(c.admin)
	for _, n := range c.nodes {
		n.Kill()
	}
	standby := target{address: c.standby.Address}
	run(c.t, standby, "mirror failover prod --yes")
	if got := c.describeData(kadm.NewClient(connect(c.t, standby))); got != want {
		c.t.Errorf("the standby has\n%sbut the primary had\n%s", got, want)
	}
}

// describeData lists the last stable offsets of the workload's topics, and the offsets of its group.
func (c *rollingCluster) describeData(admin *kadm.Client) (text string) {
	ends, err := admin.ListCommittedOffsets(c.t.Context(), inputTopic, outputTopic)
	c.check(errors.Join(err, ends.Error()))
	committed, err := admin.FetchOffsets(c.t.Context(), copyGroup)
	c.check(errors.Join(err, committed.Error()))
	for _, o := range ends.Offsets().Sorted() {
		text += fmt.Sprintf("%s-%d ends at %d\n", o.Topic, o.Partition, o.At)
	}
	for _, o := range committed.Offsets().Sorted() {
		text += fmt.Sprintf("the group is at %d in %s-%d\n", o.At, o.Topic, o.Partition)
	}
	return text
}
