package overload

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"
	"golang.org/x/sys/unix"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/test/support/freeport"
	"github.com/moldau/moldau/test/support/subject"
)

const (
	loadDuration = 30 * time.Second
	partitions   = 48
)

// bulkLoad writes records of 500 bytes to all partitions, until it has written enough or loadDuration ends.
func bulkLoad(t *testing.T, node *subject.Node, topic string, megabytes int, options ...kgo.Opt) {
	client := newClient(t, node, options...)
	ctx, cancel := context.WithTimeout(t.Context(), 3*loadDuration)
	defer cancel()
	value := make([]byte, 500)
	var failures atomic.Int64
	end := time.Now().Add(loadDuration)
	for i := 0; i < megabytes*2000 && time.Now().Before(end); i++ {
		record := &kgo.Record{Topic: topic, Partition: int32(i / 200 % partitions), Value: value}
		client.Produce(ctx, record, func(_ *kgo.Record, err error) {
			if err != nil {
				failures.Add(1)
			}
		})
	}
	must(t, client.Flush(ctx))
	if n := failures.Load(); n > 0 {
		t.Errorf("%d records of the bulk load have failed", n)
	}
}

// consume runs consumers for loadDuration, and expects records for each. options returns those of one.
func consume(t *testing.T, node *subject.Node, consumers int, options func(i int) []kgo.Opt) {
	ctx, cancel := context.WithTimeout(t.Context(), loadDuration)
	defer cancel()
	var running sync.WaitGroup
	for i := range consumers {
		client := newClient(t, node, options(i)...)
		running.Go(func() {
			defer client.Close()
			records := 0
			for ctx.Err() == nil {
				records += client.PollFetches(ctx).NumRecords()
			}
			if records == 0 {
				t.Errorf("consumer %d got no record", i)
			}
		})
	}
	running.Wait()
}

// evict removes a node's segments of a topic from the page cache.
func evict(t testing.TB, node *subject.Node, topic string) {
	segments, err := filepath.Glob(filepath.Join(node.Dir, topic+"-*", "*.log"))
	must(t, err)
	for _, name := range segments {
		f, err := os.Open(name)
		must(t, err)
		must(t, f.Sync())
		must(t, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
		must(t, f.Close())
	}
}

func TestReplay(t *testing.T) {
	for name, setup := range map[string]string{"with counters": asItIs, "without": withoutDiskCounters} {
		t.Run(name, func(t *testing.T) {
			nodes := startCluster(t, 3, setup)
			disk := moveToOwnDisk(t, nodes[1])
			var topics [3]string // the node leads a third of each
			for i := range topics {
				topics[i] = createTopic(t, nodes[0], partitions)
				bulkLoad(t, nodes[0], topics[i], 300)
				evict(t, nodes[1], topics[i])
			}
			unix.Sync() // the disk of the other nodes
			expectSteady(t, nodes, 5*time.Second, func() {
				disk.setRate(smallRate)
				consume(t, nodes[0], len(topics)*partitions, func(i int) []kgo.Opt {
					from := map[int32]kgo.Offset{int32(i % partitions): kgo.NewOffset().AtStart()}
					return []kgo.Opt{kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topics[i/partitions]: from})}
				})
			})
		})
	}
}

func TestBulkLoadOnSlowDisks(t *testing.T) {
	nodes := startCluster(t, 3, asItIs)
	var disks []*disk
	for _, node := range nodes {
		disks = append(disks, moveToOwnDisk(t, node))
	}
	topic := createTopic(t, nodes[0], partitions)
	expectSteady(t, nodes, 20*time.Second, func() {
		for _, disk := range disks {
			disk.setRate(smallRate)
		}
		bulkLoad(t, nodes[0], topic, 1000)
	})
}

func TestAnotherProgramWrites(t *testing.T) {
	unsynced := []string{"log.flush.interval.messages=1000000000"}
	for name, c := range map[string]struct {
		nodes    int
		configs  []string
		patience time.Duration // a sync takes about five seconds
	}{
		"one node":             {nodes: 1, patience: 40 * time.Second},
		"three nodes":          {nodes: 3, patience: 40 * time.Second},
		"one unsynced node":    {nodes: 1, configs: unsynced, patience: 15 * time.Second},
		"three unsynced nodes": {nodes: 3, configs: unsynced, patience: 15 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			nodes := startCluster(t, c.nodes, asItIs, c.configs...)
			disk := moveToOwnDisk(t, nodes[0])
			var wasSaturated bool
			stop := repeat(time.Second, func() {
				_, page := nodes[0].Page("/metrics")
				line := fmt.Sprintf("moldau_disk_saturated{logDirectory=%q} 1", nodes[0].Dir)
				wasSaturated = wasSaturated || strings.Contains(page, line)
			})
			expectSteady(t, nodes, c.patience, func() {
				disk.setRate(smallRate)
				run(t, "dd", "if=/dev/zero", "of="+filepath.Join(disk.dir, "dump"), "bs=1M", "count=900")
			})
			stop()
			if !wasSaturated {
				t.Error("the metrics have not shown the saturated disk")
			}
		})
	}
}

func TestBusyDiskThatHangsLosesItsLeaders(t *testing.T) {
	nodes := startCluster(t, 3, asItIs)
	disk := moveToOwnDisk(t, nodes[1])
	topic := createTopic(t, nodes[0], partitions, "flush.messages=1")
	disk.setRate(smallRate)
	bulkLoad(t, nodes[0], topic, 60)
	disk.setRate(hungRate)
	begun := time.Now()
	bulkLoad(t, nodes[0], topic, 5, kgo.MetadataMinAge(100*time.Millisecond))
	took := time.Since(begun)
	t.Logf("all partitions accepted writes again after %v", took.Round(time.Millisecond))
	if took > 12*time.Second {
		t.Error("that is too late")
	}
}

func TestSaturatedCPUQuota(t *testing.T) {
	nodes := startCluster(t, 3, inSmallContainer)
	topic := createTopic(t, nodes[0], partitions)
	expectSteady(t, nodes, 10*time.Second, func() {
		for _, node := range nodes {
			limitCPU(t, node, 250)
		}
		bulkLoad(t, nodes[0], topic, 2000, kgo.ProducerBatchMaxBytes(16<<10))
	})
	for _, node := range nodes {
		expectFitsContainer(t, node)
	}
}

func TestReconnectStorm(t *testing.T) {
	for name, key := range map[string]string{"RSA": "rsa:2048", "ECDSA": "ec -pkeyopt ec_paramgen_curve:P-256"} {
		t.Run(name, func(t *testing.T) {
			node := startCluster(t, 1, asItIs)[0]
			address := addTLSListener(t, node, key)
			expectSteady(t, []*subject.Node{node}, 10*time.Second, func() {
				limitCPU(t, node, 100)
				connectAll(t, address, 1500)
			})
			if !strings.Contains(node.Output(), "is overloaded") {
				t.Error("the log does not name the overload")
			}
			for line := range strings.Lines(node.Output()) {
				if strings.Contains(line, "may not trust") {
					t.Error("the log blames the certificate:", line)
				}
			}
		})
	}
}

// addTLSListener restarts a node with another listener. key has the arguments of openssl's -newkey.
func addTLSListener(t *testing.T, node *subject.Node, key string) (address string) {
	store := filepath.Join(t.TempDir(), "broker.pem")
	run(t, "openssl", append([]string{
		"req", "-x509", "-nodes", "-subj", "/CN=broker", "-keyout", store, "-out", store, "-newkey",
	}, strings.Fields(key)...)...)
	ports, err := freeport.Reserve(1)
	must(t, err)
	address = fmt.Sprint("127.0.0.1:", ports[0])
	node.Stop(t)
	node.Restart(t, "ssl.keystore.type=PEM", "ssl.keystore.location="+store,
		"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL",
		fmt.Sprintf("listeners=PLAINTEXT://%s,CONTROLLER://%s,SSL://%s", node.Address, node.Controller, address))
	node.AwaitReady(t)
	return address
}

// connectAll expects that n impatient clients, which start at once, all complete a TLS handshake.
func connectAll(t *testing.T, address string, n int64) {
	dialer := tls.Dialer{
		NetDialer: &net.Dialer{Timeout: 3 * time.Second},
		Config:    &tls.Config{InsecureSkipVerify: true},
	}
	var connected atomic.Int64
	var clients sync.WaitGroup
	t.Cleanup(clients.Wait)
	begun := time.Now()
	for range n {
		clients.Go(func() {
			for t.Context().Err() == nil {
				if nc, err := dialer.DialContext(t.Context(), "tcp", address); err == nil {
					connected.Add(1)
					<-t.Context().Done()
					_ = nc.Close()
				}
				time.Sleep(time.Second)
			}
		})
	}
	poll.Every(time.Second).For(3*time.Minute).Until(t, "all clients are connected", func() bool {
		return connected.Load() == n
	})
	t.Logf("%d clients connected in %v", n, time.Since(begun).Round(time.Second))
}

func TestManyLargeRequests(t *testing.T) {
	for size, producers := range map[int]int{900_000: 600, 8_000_000: 100, 100_000_000: 3} {
		t.Run(fmt.Sprint(producers, " of ", size), func(t *testing.T) {
			nodes := startCluster(t, 1, inSmallContainer)
			topic := createTopic(t, nodes[0], 1, fmt.Sprint("max.message.bytes=", size+1000))
			link := overSlowLink(50e6)
			value := make([]byte, size)
			expectSteady(t, nodes, 5*time.Second, func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				var running sync.WaitGroup
				for range producers {
					client := newClient(t, nodes[0], link, kgo.ProducerBatchMaxBytes(int32(size+1000)))
					running.Go(func() {
						if err := client.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: value}).FirstErr(); err != nil {
							t.Error(err)
						}
					})
				}
				running.Wait()
			})
			expectFitsContainer(t, nodes[0])
		})
	}
}

func TestManyOldConsumers(t *testing.T) {
	nodes := startCluster(t, 1, inSmallContainer)
	topic := createTopic(t, nodes[0], partitions)
	bulkLoad(t, nodes[0], topic, 75)
	options := []kgo.Opt{overSlowLink(40e6), kgo.ConsumeTopics(topic), kgo.MaxVersions(kversion.V0_10_2())}
	expectSteady(t, nodes, 5*time.Second, func() {
		consume(t, nodes[0], 300, func(int) []kgo.Opt { return options })
	})
	expectFitsContainer(t, nodes[0])
}

func TestConsumeCommandOverSlowLink(t *testing.T) {
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer proxy.Close()
	node := startCluster(t, 1, asItIs, "advertised.listeners=PLAINTEXT://"+proxy.Addr().String())[0]
	go forwardSlowly(proxy, node.Address, 500_000)
	topic := createTopic(t, node, partitions)
	bulkLoad(t, node, topic, 60)
	_, stderr, code := subject.RunCommand(t, "consume", topic, "--from", "start", "--max", "1", "-b", node.Address)
	if code != 0 {
		t.Errorf("exit code %d: %s", code, stderr)
	}
}

// forwardSlowly forwards the connections of a listener to address, and limits the rate of the responses.
func forwardSlowly(listener net.Listener, address string, bytesPerSecond int64) {
	link := new(bottleneck)
	forward := func(to, from net.Conn) {
		_, _ = io.Copy(to, from)
		_ = to.Close()
	}
	for {
		client, err := listener.Accept()
		if err != nil {
			return
		}
		broker, err := net.Dial("tcp", address)
		if err != nil {
			_ = client.Close()
			continue
		}
		go forward(broker, client)
		go forward(client, slowConn{Conn: broker, wait: func(n int) { link.pass(n, bytesPerSecond) }})
	}
}
