package subject

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/test/support/secured"
)

// Node is a Moldau process that is part of a cluster. Its addresses are stable across restarts.
type Node struct {
	*Broker
	Controller string // host:port of the controller listener; empty if it has none
	HTTP       string // host:port of the status pages

	https *http.Transport // nil unless the status pages have TLS
}

// StartCluster runs n processes on free ports until the test ends, and waits until all are ready
// and know of each other. Each is a broker and a voter, and the node at index i has the ID i+1. Each
// config is "key=value". Unless they say otherwise, replication has Kafka's defaults, so that a test
// can go on with a single replica.
func StartCluster(t testing.TB, n int, configs ...string) []*Node {
	t.Helper()
	return StartClusterOf(t, "", n, configs...)
}

// StartClusterOf is StartCluster with another binary; see Broker.Binary.
func StartClusterOf(t testing.TB, binary string, n int, configs ...string) []*Node {
	t.Helper()
	for _, key := range []string{"default.replication.factor=", "min.insync.replicas="} {
		isSet := slices.ContainsFunc(configs, func(c string) bool { return strings.HasPrefix(c, key) })
		if n >= 3 && !isSet {
			configs = append(slices.Clip(configs), key+"1")
		}
	}
	return startCluster(t, binary, n, nil /* certificates */, sameForAll(configs))
}

// NodeConfigs returns the configs of the node with an ID. listeners is the value that it has by default.
type NodeConfigs func(id int, listeners string) []string

func sameForAll(configs []string) NodeConfigs { return func(int, string) []string { return configs } }

// StartVariedCluster is like StartCluster, with configs for each node and with the broker's own defaults
// for replication.
func StartVariedCluster(t testing.TB, n int, configs NodeConfigs) []*Node {
	t.Helper()
	return startCluster(t, "" /* binary */, n, nil /* certificates */, configs)
}

// StartSecuredCluster is like StartCluster, with the settings of package secured and with the
// broker's own defaults for replication. The certificates must be those of 127.0.0.1.
func StartSecuredCluster(t testing.TB, n int, certificates *secured.Certificates, configs ...string) []*Node {
	t.Helper()
	return StartSecuredClusterOf(t, "" /* binary */, n, certificates, configs...)
}

// StartSecuredClusterOf is StartSecuredCluster with another binary; see Broker.Binary.
func StartSecuredClusterOf(
	t testing.TB, binary string, n int, certificates *secured.Certificates, configs ...string,
) []*Node {
	t.Helper()
	return startCluster(t, binary, n, certificates, sameForAll(configs))
}

func startCluster(t testing.TB, binary string, n int, certificates *secured.Certificates, configs NodeConfigs) []*Node {
	t.Helper()
	addresses := mustFreeAddresses(t, 3*n)
	var voters []string
	for i := range n {
		voters = append(voters, fmt.Sprintf("%d@%s", i+1, addresses[3*i+1]))
	}
	nodes := make([]*Node, n)
	for i := range nodes {
		client := addresses[3*i]
		controller := addresses[3*i+1]
		pages := addresses[3*i+2]
		listeners := "PLAINTEXT://" + client + ",CONTROLLER://" + controller
		own := []string{
			fmt.Sprint("node.id=", i+1), "listeners=" + listeners,
			"controller.listener.names=CONTROLLER", "controller.quorum.voters=" + strings.Join(voters, ","),
		}
		var https *http.Transport
		if certificates != nil {
			internal := mustFreeAddresses(t, 1)[0]
			own = append(own, certificates.NodeConfig("127.0.0.1")...)
			own = append(own, "moldau.http.security.protocol=SSL",
				"listeners=CLIENT://"+client+",CONTROLLER://"+controller+",INTERNAL://"+internal)
			config, err := certificates.NodeTLS("127.0.0.1")
			if err != nil {
				t.Fatal(err)
			}
			https = &http.Transport{TLSClientConfig: config}
		}
		nodes[i] = startNode(t, binary, client, pages, append(own, configs(i+1, listeners)...))
		nodes[i].Controller = controller
		nodes[i].https = https
	}
	for _, node := range nodes {
		node.AwaitReady(t)
	}
	AwaitMetadata(t, nodes...)
	return nodes
}

// ActiveController returns the ID of the quorum's leader, or an error unless all voters have the
// whole committed log.
func ActiveController(ctx context.Context, client *kgo.Client, voters int) (int, error) {
	req := kmsg.NewPtrDescribeQuorumRequest()
	req.Topics = []kmsg.DescribeQuorumRequestTopic{
		{Topic: "__cluster_metadata", Partitions: make([]kmsg.DescribeQuorumRequestTopicPartition, 1)},
	}
	resp, err := req.RequestWith(ctx, client)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return 0, fmt.Errorf("describe the quorum: %w", err)
	}
	q := resp.Topics[0].Partitions[0]
	behind := func(v kmsg.DescribeQuorumResponseTopicPartitionReplicaState) bool {
		return v.LogEndOffset < q.HighWatermark
	}
	if q.ErrorCode != 0 || len(q.CurrentVoters) != voters || slices.ContainsFunc(q.CurrentVoters, behind) {
		return 0, fmt.Errorf("quorum: %+v", q)
	}
	return int(q.LeaderID), nil
}

// AwaitMetadata waits until each node has applied the metadata that any of them has applied now. A
// change that one node has acknowledged or reported is then visible through all. It ignores nodes
// that serve no metrics, such as those that are stopped. No node may be frozen.
func AwaitMetadata(t testing.TB, nodes ...*Node) {
	t.Helper()
	var newest int64
	for _, n := range nodes {
		offset, _ := n.appliedOffset()
		newest = max(newest, offset)
	}
	for _, n := range nodes {
		poll.Every(10*time.Millisecond).UntilNoError(t, "the metadata has reached "+n.Address, func() error {
			if offset, ok := n.appliedOffset(); ok && offset < newest {
				return fmt.Errorf("the node has applied it up to offset %d, want %d", offset, newest)
			}
			return nil
		})
	}
}

// appliedOffset returns the offset of the last metadata record that the node has applied.
func (n *Node) appliedOffset() (offset int64, ok bool) {
	_, page := n.Page("/metrics")
	_, rest, _ := strings.Cut(page, "\nkafka_server_broker_metadata_metrics_last_applied_record_offset ")
	_, err := fmt.Sscan(rest, &offset)
	return offset, err == nil
}

// StartNode runs one process with a new log directory until the test ends, and waits until it is
// ready. It founds a cluster unless configs has moldau.join.
func StartNode(t testing.TB, configs ...string) *Node {
	t.Helper()
	addresses := mustFreeAddresses(t, 2)
	node := startNode(t, "", addresses[0], addresses[1], configs)
	node.AwaitReady(t)
	return node
}

func mustFreeAddresses(t testing.TB, n int) []string {
	t.Helper()
	SkipIfExternal(t)
	addresses, err := freeAddresses(n)
	if err != nil {
		t.Fatal(err)
	}
	return addresses
}

func startNode(t testing.TB, binary, address, pages string, configs []string) *Node {
	t.Helper()
	b := &Broker{Address: address, Dir: t.TempDir(), Binary: binary}
	b.Restart(t, append([]string{"moldau.http.listener=" + pages}, configs...)...)
	b.killAtEnd(t)
	return &Node{Broker: b, HTTP: pages}
}

// Signal sends a signal to the process.
func (n *Node) Signal(sig os.Signal) error { return n.process.Signal(sig) }

// Freeze suspends the process until SIGCONT, and returns once it has stopped.
func (n *Node) Freeze() error { return n.process.Freeze() }

// Page returns the status code and body of a status page such as "/metrics". If there is no
// response, it returns 0 and the error text.
func (n *Node) Page(path string) (code int, body string) {
	client := http.Client{Timeout: startTimeout}
	scheme := "http://"
	if n.https != nil {
		client.Transport = n.https
		scheme = "https://"
	}
	resp, err := client.Get(scheme + n.HTTP + path)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err.Error()
	}
	return resp.StatusCode, string(text)
}

// Metrics returns the sum of each metric's samples, by name. It returns nil if the node does not serve them.
func (n *Node) Metrics() map[string]float64 {
	code, page := n.Page("/metrics")
	if code != http.StatusOK {
		return nil
	}
	sums := map[string]float64{}
	for line := range strings.Lines(page) {
		line = strings.TrimSpace(line)
		nameEnd := strings.IndexAny(line, "{ ")
		if nameEnd < 0 || line[0] == '#' {
			continue
		}
		if value, err := strconv.ParseFloat(line[strings.LastIndexByte(line, ' ')+1:], 64); err == nil {
			sums[strings.Clone(line[:nameEnd])] += value // the clone lets the page be freed
		}
	}
	return sums
}

// AwaitMetric waits for up to three minutes until the sum of a metric over the nodes has the given value.
func AwaitMetric(t testing.TB, nodes []*Node, name string, want int) {
	t.Helper()
	poll.Every(500*time.Millisecond).For(3*time.Minute).UntilNoError(t, name+" has its value", func() error {
		var got float64
		for _, n := range nodes {
			got += n.Metrics()[name]
		}
		if got != float64(want) {
			return fmt.Errorf("it is %v, want %d", got, want)
		}
		return nil
	})
}

// AwaitReady waits until /readyz succeeds. It fails the test if the process exits, or after a minute.
func (n *Node) AwaitReady(t testing.TB) {
	t.Helper()
	poll.Every(20*time.Millisecond).UntilNoError(t, "the node at "+n.Address+" is ready", func() error {
		code, body := n.Page("/readyz")
		if code == http.StatusOK {
			return nil
		}
		if !n.Alive() {
			t.Fatalf("the node at %s has exited before it was ready: %s", n.Address, body)
		}
		return errors.New(body)
	})
}
