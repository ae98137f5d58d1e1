// Package applications runs stream frameworks with their default settings through a rolling restart.
package applications

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/process"
	"github.com/moldau/moldau/test/support/long"
	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

func TestMain(m *testing.M) { os.Exit(subject.Main(m)) }

// FastStream writes with acks=1.
func TestRollingRestartLosesNothing(t *testing.T) {
	if !long.IsOn() {
		t.Skip("installs four frameworks; run make test-long")
	}
	frameworks := []string{"bytewax", "faststream", "faust", "quix"}
	nodes := subject.StartCluster(t, 3, "default.replication.factor=3", "min.insync.replicas=2")
	brokers := []string{nodes[0].Address, nodes[1].Address, nodes[2].Address}
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.ConsumeTopics(frameworks...),
		kgo.RecordPartitioner(kgo.RoundRobinPartitioner()), kgo.MetadataMinAge(100*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	if _, err := admin.CreateTopics(t.Context(), 3, 3, nil, append(frameworks, "in")...); err != nil {
		t.Fatal(err)
	}
	for _, name := range frameworks {
		startCopier(t, name, brokers)
	}

	var sent atomic.Int64
	writing, stopWriting := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stopWriting()
	writer.Go(func() {
		for ticks := time.Tick(20 * time.Millisecond); writing.Err() == nil; <-ticks {
			client.Produce(t.Context(), &kgo.Record{Topic: "in", Value: fmt.Append(nil, sent.Add(1))}, nil)
		}
	})
	copies := outputs{t: t, client: client, has: make(map[string]map[string]bool)}
	for _, name := range frameworks { // some start at the end of the topic
		copies.await(name+" has started", func() bool { return len(copies.has[name]) > 100 })
	}
	first := sent.Load() + 1
	for _, n := range nodes {
		n.Stop(t)
		n.Restart(t)
		n.AwaitReady(t)
		if _, err := admin.ElectLeaders(t.Context(), kadm.ElectPreferredReplica, nil); err != nil {
			t.Fatal(err)
		}
		last := sent.Load() + 100
		for _, name := range frameworks {
			for i := first; i <= last; i++ {
				copies.await(fmt.Sprint(name, " has copied record ", i), func() bool {
					return copies.has[name][fmt.Sprint(i)]
				})
			}
		}
	}
}

func startCopier(t *testing.T, framework string, brokers []string) {
	script, err := filepath.Abs("testdata/copier.py")
	if err != nil {
		t.Fatal(err)
	}
	base := peers.Conda(t, "python=3.12", "python") // Bytewax has no build for a later one
	python := peers.PythonFrom(t, base, "testdata/requirements.txt")
	command := exec.Command(python, script, framework, strings.Join(brokers, ","))
	command.Dir = t.TempDir()
	command.Stderr = t.Output()
	copier, err := process.Start(command)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(copier.Kill)
}

// outputs collects the values that the frameworks have written.
type outputs struct {
	t      *testing.T
	client *kgo.Client
	has    map[string]map[string]bool // by topic
}

func (o outputs) await(what string, isDone func() bool) {
	ctx, cancel := context.WithTimeout(o.t.Context(), 90*time.Second)
	defer cancel()
	for !isDone() {
		if ctx.Err() != nil {
			o.t.Fatal("timed out before ", what)
		}
		for _, r := range o.client.PollFetches(ctx).Records() {
			if o.has[r.Topic] == nil {
				o.has[r.Topic] = make(map[string]bool)
			}
			o.has[r.Topic][string(r.Value)] = true
		}
	}
}
