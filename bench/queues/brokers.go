package queues

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/internal/client/loadgen"
	"github.com/moldau/moldau/internal/testkit/process"
)

// broker is a running broker or cluster under test.
type broker struct {
	name      string
	protocol  string // for the clients' -protocol flag: kafka or amqp091
	address   string
	processes []*subject.Process // whose CPU time and memory count
	stop      func()
}

func (b *broker) cpuTime() (total time.Duration, _ error) {
	for _, p := range b.processes {
		cpu, err := p.CPUTime()
		if err != nil {
			return 0, err
		}
		total += cpu
	}
	return total, nil
}

// createQueue creates the topic of a queue. The AMQP client creates its queue itself.
func (b *broker) createQueue(ctx context.Context, name string, partitions int, config map[string]string) error {
	if b.protocol != kafka {
		return nil
	}
	return loadgen.Cluster{Address: b.address}.CreateTopic(ctx, name, partitions, config)
}

// startBroker starts a broker with its data in dir. The caller must stop it.
func (s *session) startBroker(ctx context.Context, name string, nodes int, dir string) (*broker, error) {
	o := subject.Options{
		Moldau:   s.Moldau,
		Heap:     s.Heap,
		Sync:     subject.SyncBoth, // as RabbitMQ does
		Settings: promptRetention(),
	}
	switch {
	case name == rabbitmq:
		return s.startRabbit(ctx, dir)
	case nodes == 1:
		return startSyncingNode(ctx, name, o, dir)
	}
	return startCluster(ctx, name, o, dir)
}

func promptRetention() []string {
	return []string{"log.retention.check.interval.ms=1000", "log.segment.delete.delay.ms=1000"}
}

func startCluster(ctx context.Context, name string, o subject.Options, dir string) (*broker, error) {
	o.Settings = append(o.Settings,
		"offsets.topic.replication.factor=3",
		"share.coordinator.state.topic.replication.factor=3",
		"share.coordinator.state.topic.min.isr=2")
	cluster, err := subject.StartCluster(ctx, name, o, dir)
	if err != nil {
		return nil, err
	}
	if err := cluster.AwaitInSync(ctx); err != nil {
		cluster.Stop()
		return nil, err
	}
	b := &broker{name: name, protocol: kafka, address: cluster.Addresses()[0], stop: cluster.Stop}
	for _, node := range cluster.Nodes {
		b.processes = append(b.processes, &node.Process)
	}
	return b, nil
}

// startSyncingNode starts one node that syncs records and acknowledgements before it confirms them.
func startSyncingNode(ctx context.Context, name string, o subject.Options, dir string) (*broker, error) {
	node, err := subject.Start(ctx, name, o, dir)
	if err != nil {
		return nil, err
	}
	return &broker{
		name:      name,
		protocol:  kafka,
		address:   node.Endpoint.Address,
		processes: []*subject.Process{&node.Process},
		stop:      node.Crash,
	}, nil
}

// install returns the directory of a broker's programs. The program test/support/peers/queues downloads
// them on first use.
func (s *session) install(ctx context.Context, name string) (string, error) {
	command := exec.CommandContext(ctx, s.peersProgram, "install", name)
	command.Stderr = s.progress
	out, err := command.Output()
	return strings.TrimSpace(string(out)), err
}

func (s *session) startRabbit(ctx context.Context, dir string) (*broker, error) {
	bin, err := s.install(ctx, rabbitmq)
	if err != nil {
		return nil, err
	}
	ports, err := subject.FreePorts(3) // for AMQP, Erlang's port mapper, and Erlang's distribution
	if err != nil {
		return nil, err
	}
	address := "127.0.0.1:" + ports[0]
	config := "listeners.tcp.1 = " + address + "\ndistribution.listener.interface = 127.0.0.1\n"
	if err := os.WriteFile(filepath.Join(dir, "rabbitmq.conf"), []byte(config), 0o644); err != nil {
		return nil, err
	}
	environment := rabbitEnvironment(bin, dir, ports[1], ports[2])
	// Unless the port mapper is running, RabbitMQ starts one that outlives it.
	command := exec.Command(filepath.Join(bin, "epmd"))
	command.Env = environment
	portMapper, err := runUntilListening(ctx, command, "127.0.0.1:"+ports[1])
	if err != nil {
		return nil, err
	}
	command = exec.Command(filepath.Join(bin, "rabbitmq-server"))
	command.Env = environment
	server, err := runUntilListening(ctx, command, address)
	if err != nil {
		portMapper.Kill()
		return nil, err
	}
	b := &broker{name: rabbitmq, protocol: "amqp091", address: address, processes: []*subject.Process{server}}
	b.stop = func() {
		server.Stop()
		portMapper.Kill()
	}
	pid, err := readPID(filepath.Join(dir, "pid"))
	if err != nil {
		b.stop()
		return nil, err
	}
	server.PID = pid // of the process to measure; only SIGTERM goes to the script that has started it
	return b, nil
}

func rabbitEnvironment(bin, dir, mapperPort, distributionPort string) []string {
	return append(os.Environ(),
		"PATH="+bin+string(os.PathListSeparator)+os.Getenv("PATH"),
		"HOME="+dir,
		"ERL_EPMD_ADDRESS=127.0.0.1",
		"ERL_EPMD_PORT="+mapperPort,
		"RABBITMQ_DIST_PORT="+distributionPort,
		"RABBITMQ_NODENAME=bench@localhost",
		"RABBITMQ_CONFIG_FILE="+filepath.Join(dir, "rabbitmq.conf"),
		"RABBITMQ_MNESIA_BASE="+filepath.Join(dir, "data"),
		"RABBITMQ_LOG_BASE="+filepath.Join(dir, "log"),
		"RABBITMQ_ENABLED_PLUGINS_FILE="+filepath.Join(dir, "plugins"),
		"RABBITMQ_PID_FILE="+filepath.Join(dir, "pid"))
}

func readPID(path string) (int, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(strings.TrimSpace(string(text)))
}

// runUntilListening starts a server and waits until it accepts connections at address.
func runUntilListening(ctx context.Context, command *exec.Cmd, address string) (*subject.Process, error) {
	output := new(process.Output)
	command.Stdout = output
	command.Stderr = output
	server, err := subject.Run(command)
	if err != nil {
		return nil, err
	}
	err = subject.Retry(ctx, func() error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	if err != nil {
		server.Stop()
		return nil, fmt.Errorf("start %s: %w\n%s", filepath.Base(command.Path), err, output.Tail())
	}
	return server, nil
}
