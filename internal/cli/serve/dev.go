package serve

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/kit/redact"
	"github.com/moldau/moldau/internal/node/broker"
)

// devBrokersMax limits the size of a local cluster.
const devBrokersMax = 32

// devOptions are the flags of the dev command.
type devOptions struct {
	brokers int
	port    int
	portSet bool // --port was given
	dir     string
	set     []string
	apply   string
	// mirror is the addresses of a cluster to copy, or a file with client properties for it.
	mirror       string
	mirrorTopics []string

	untilStdinCloses bool
	isTemporary      bool // dir is removed on exit
}

// NewDev returns the command that runs a local cluster.
func NewDev(c *command.CLI) *cobra.Command {
	var o devOptions
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a local cluster for development",
		Long: `Run a cluster of brokers in this process, on consecutive ports of 127.0.0.1. With three
or more brokers, topics get three replicas and a write with acks=all needs two of them.
The console is on port 9644, the schema registry on 8081 and HTTP access on 8082, if
those are free. To move one, --set its listener, which the first broker then gets.
With --port 0, all of these get free ports, which a restart with the same --dir keeps.

Unless --dir is given, the data is removed on exit, and no write waits for the disk. The
environment does not configure the brokers; use --set, which applies to all. Topics with
remote.storage.enable=true move their segments to the subdirectory "remote". New groups
start without the usual delay of three seconds.

With -o json, standard output gets one line when the cluster is ready. Its keys are
bootstrap (an array of host:port), schemaRegistry, rest and console (URLs), http (each
broker's host:port for metrics), clusterId, dir, ready and readyMs.`,
		Example: `  moldau dev --brokers 3
  moldau dev --apply shop.yaml
  moldau dev --brokers 1 --port 0 --until-stdin-closes -o json
  moldau dev --brokers 1 --mirror kafka1:9092 --mirror-topics 'orders.*'
  moldau dev --dir ./dev-data --port 19092 --set num.partitions=6`,
		Args:    command.ArgsBetween(0, 0),
		PreRunE: func(*cobra.Command, []string) error { return command.CheckRegexps(o.mirrorTopics...) },
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.brokers < 1 || o.brokers > devBrokersMax {
				return command.Usagef("--brokers must be from 1 to %d", devBrokersMax)
			}
			if last := math.MaxUint16 - o.brokers + 1; o.port < 0 || o.port > last {
				return command.Usagef("--port must be from 0 to %d", last)
			}
			o.portSet = cmd.Flags().Changed("port")
			ctx := cmd.Context()
			if o.untilStdinCloses {
				ctx = untilStdinCloses(ctx, c)
			}
			return runDev(ctx, c, o)
		},
	}
	cmd.Flags().IntVar(&o.brokers, "brokers", 3, "number of brokers")
	cmd.Flags().IntVar(&o.port, "port", 9092,
		"port of the first broker; 0 picks free ports, as does the default if it is in use")
	cmd.Flags().StringVar(&o.dir, "dir", "", "data directory (default: a temporary directory that is removed on exit)")
	cmd.Flags().StringVar(&o.apply, "apply", "",
		"apply this file or directory at startup, and run its workers as 'moldau run' does")
	cmd.Flags().StringVar(&o.mirror, "mirror", "",
		"copy topics and groups from this cluster: HOST:PORT, or a Kafka client properties file")
	cmd.Flags().StringArrayVar(&o.mirrorTopics, "mirror-topics", []string{".*"},
		"regular expression for the topics that --mirror copies (repeatable)")
	cmd.Flags().StringArrayVar(&o.set, "set", nil, "set a config of all brokers as key=value (repeatable)")
	cmd.Flags().BoolVar(&o.untilStdinCloses, "until-stdin-closes", false,
		"also stop when standard input closes, as a pipe does when the test runner exits or is killed")
	return cmd
}

// runDev runs the cluster until ctx is done or a broker fails.
func runDev(ctx context.Context, c *command.CLI, o devOptions) (err error) {
	o.isTemporary = o.dir == ""
	if o.isTemporary {
		if o.dir, err = os.MkdirTemp("", "moldau-dev-"); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, os.RemoveAll(o.dir)) }()
	}
	if n := countNodeDirs(o.dir); n > o.brokers {
		return command.Usagef("%s holds a cluster of %d brokers; use --brokers %[2]d, or another --dir", o.dir, n)
	}
	if o.mirror != "" {
		setting, err := devMirrorSetting(o)
		if err != nil {
			return err
		}
		o.set = append(o.set, setting)
	}
	listeners, err := listenForDev(ctx, o)
	if err != nil {
		return err
	}
	defer listeners.close() // unless the brokers have closed them
	options, err := devBrokerOptions(c, o, listeners)
	if err != nil {
		return command.Usagef("%v", err)
	}
	// The startup file declares topics, users and the like, which are created once all brokers
	// serve.
	startupFile := cmp.Or(o.apply, options[0].Static[config.ApplyFileKey])
	manifest, err := LoadStartupFile(startupFile, "" /* createTopics */, c.Env)
	if err != nil {
		return err
	}
	if isInContainer(c) && !o.untilStdinCloses { // a test runner is in the same container
		fmt.Fprintln(c.Stderr, "moldau:", unreachableInContainer)
	}
	command.TuneGC(ctx, c, gcPercent)
	workers, err := prepareDevPipeline(c, startupFile, listeners.brokers[0].Addr().String())
	if err != nil {
		return err
	}
	defer workers.close()
	wasReady := false
	err = runBrokers(workers.delayEnd(ctx), options, func(ctx context.Context, brokers []*broker.Broker) error {
		if err := mirrorToDevCluster(ctx, c, o, brokers[0]); err != nil {
			return err
		}
		if err := applyToDevCluster(ctx, manifest, brokers[0], options[0].Logger); err != nil {
			return err
		}
		if o.port == 0 { // only now, because another cluster may have been running in the directory
			if err := listeners.savePorts(o.dir); err != nil {
				return err
			}
		}
		wasReady = ctx.Err() == nil
		if wasReady {
			printDevReady(c, brokers, o.dir, o.isTemporary)
		}
		return workers.run(ctx)
	})
	if err == nil && !wasReady && errors.Is(context.Cause(ctx), errStdinClosed) {
		return errors.New("standard input was closed before the cluster was ready; --until-stdin-closes needs a pipe")
	}
	return explainLockedDir(err, o.dir)
}

// runBrokers runs a cluster until ctx is done, or until a broker or prepare fails. It calls prepare
// once the cluster is ready, with the brokers in the order of options.
func runBrokers(
	ctx context.Context, options []broker.Options, prepare func(context.Context, []*broker.Broker) error,
) error {
	group, ctx := errgroup.WithContext(ctx)
	brokers := make([]*broker.Broker, len(options))
	started := make(chan struct{}, len(options))
	for i, opt := range options {
		group.Go(func() error {
			return broker.Run(ctx, opt, func(b *broker.Broker) {
				brokers[i] = b
				started <- struct{}{}
			})
		})
	}
	group.Go(func() error {
		for range options {
			select {
			case <-started:
			case <-ctx.Done():
				return nil
			}
		}
		if !awaitReady(ctx, brokers) {
			return nil
		}
		return prepare(ctx, brokers)
	})
	return group.Wait()
}

// awaitReady waits until each broker lists all brokers as active. Before that, a new topic could get
// too few replicas. It returns false if ctx is done.
func awaitReady(ctx context.Context, brokers []*broker.Broker) bool {
	for _, b := range brokers {
		listActive := b.NodeAccess().ActiveBrokers
		for len(listActive()) < len(brokers) && ctx.Err() == nil {
			time.Sleep(2 * time.Millisecond)
		}
	}
	return ctx.Err() == nil
}

// explainLockedDir replaces the brokers' errors about their locked log directories. Those advise to set
// log.dirs, which a local cluster does not accept.
func explainLockedDir(err error, dir string) error {
	if !errors.Is(err, env.ErrLocked) {
		return err
	}
	return &admin.Error{
		Message: fmt.Sprintf("directory %s is in use: %v", dir, env.ErrLocked),
		Hint:    "a cluster is already running on it; use that cluster, stop it, or choose another --dir",
		Err:     err,
	}
}

// nodeDir returns the log directory of a broker of the local cluster in dir.
func nodeDir(dir string, id int) string { return filepath.Join(dir, fmt.Sprint("node-", id)) }

// countNodeDirs returns the number of brokers that have run in dir.
func countNodeDirs(dir string) (n int) {
	for id := 1; id <= devBrokersMax; id++ {
		if _, err := os.Stat(nodeDir(dir, id)); err == nil {
			n = id
		}
	}
	return n
}

// localClusterSettings returns the key=value settings of one broker per listener, with its data in a
// subdirectory of dir. The first three brokers are the voters, or the first one if there are fewer.
func localClusterSettings(dir string, listeners []net.Listener) (nodes [][]string) {
	numVoters := 1
	if len(listeners) >= 3 {
		numVoters = 3
	}
	var voters []string
	for i, ln := range listeners[:numVoters] {
		voters = append(voters, fmt.Sprintf("%d@%s", i+1, ln.Addr()))
	}
	for i, ln := range listeners {
		roles := "broker"
		if i < numVoters {
			roles = "broker,controller"
		}
		nodes = append(nodes, []string{
			fmt.Sprint("node.id=", i+1), "process.roles=" + roles,
			"controller.quorum.voters=" + strings.Join(voters, ","),
			"listeners=PLAINTEXT://" + ln.Addr().String(), "log.dirs=" + nodeDir(dir, i+1),
			"moldau.log.level=warn",
			"controlled.shutdown.enable=false", // all brokers stop together
		})
		if len(listeners) == 2 { // the default replicates only from three brokers on
			nodes[i] = append(nodes[i], "default.replication.factor=2")
		}
	}
	return nodes
}

// devBrokerOptions applies --set to localClusterSettings and hands each broker its listeners.
func devBrokerOptions(c *command.CLI, o devOptions, listeners devListeners) ([]broker.Options, error) {
	for _, setting := range o.set {
		switch key, _, _ := strings.Cut(setting, "="); strings.TrimSpace(key) {
		case "listeners", "port":
			return nil, fmt.Errorf("--set %s: dev sets its listeners itself; choose their port with --port", key)
		case "log.dirs":
			return nil, fmt.Errorf("--set %s: dev sets this key itself; choose the directory with --dir", key)
		case "node.id", "process.roles", "controller.quorum.voters", "advertised.listeners", "metadata.log.dir":
			return nil, fmt.Errorf("--set %s: dev sets this key itself; use 'moldau serve' to choose it", key)
		}
	}
	store, err := filepath.Abs(filepath.Join(o.dir, "remote"))
	if err != nil {
		return nil, err
	}
	storeURL := url.URL{Scheme: "file", Path: "/" + strings.TrimPrefix(filepath.ToSlash(store), "/")}
	common := []string{
		config.RemoteStorageURLKey + "=" + storeURL.String(),
		// These delays gather the members of a large group. A test would wait for them with each new group.
		"group.initial.rebalance.delay.ms=0",
		"group.streams.initial.rebalance.delay.ms=0",
		"group.consumer.assignment.interval.ms=0",
		"group.share.assignment.interval.ms=0",
		"group.streams.assignment.interval.ms=0",
	}
	stderr := command.NewLockedWriter(c.Stderr)
	var all []broker.Options
	for i, own := range localClusterSettings(o.dir, listeners.brokers) {
		var ownAPIs map[string]net.Listener
		if i == 0 {
			ownAPIs = listeners.apis
		}
		own = append(own, devAPISettings(ownAPIs)...)
		flags := slices.Concat(own, common, o.setFor(i))
		settings, err := config.Merge(nil /* file */, nil /* environ */, flags)
		if err != nil {
			return nil, err
		}
		static := settings.Static() // the values by key
		resolved, err := config.ResolveBroker(static)
		if err != nil {
			return nil, err
		}
		// The environment is a broker's access to the network and to files. The brokers share the
		// process's limit of open files.
		e := env.Real()
		if o.isTemporary {
			e.FS = env.Temporary{FS: e.FS}
		}
		files := e.FilesMax() / o.brokers
		e.Net = boundNet{Net: e.Net, bound: append(slices.Collect(maps.Values(ownAPIs)), listeners.brokers[i])}
		e.FilesMax = func() int { return files }
		logger := command.NewLogger(stderr, resolved.LogFormat, resolved.LogLevel).With("node", i+1)
		all = append(all, broker.Options{
			Env:          e,
			Logger:       logger,
			Static:       static,
			Resolver:     settings.Resolver(), // reads TLS settings from their files and providers again
			Settings:     settings.All(),
			Secrets:      redact.SecretVariables(c.Env), // values to redact
			Version:      c.SoftwareVersion(),
			MemoryLimit:  limitMemory(c) / config.MemoryLimit(o.brokers),
			IPv6Loopback: true,
			NewConsole:   newConsole,
			NewRESTProxy: newRESTProxy,
		})
	}
	return all, nil
}

// setFor returns the settings of --set for the broker with an index. Only one broker can bind an address, so the
// others keep their free ports.
func (o devOptions) setFor(index int) []string {
	return slices.DeleteFunc(slices.Clone(o.set), func(setting string) bool {
		key, address, _ := strings.Cut(setting, "=")
		_, isAPI := usualAPIPorts()[strings.TrimSpace(key)]
		_, port, _ := net.SplitHostPort(strings.TrimSpace(address))
		hasFixedPort := port != "" && port != "0"
		return index > 0 && isAPI && hasFixedPort
	})
}

// devAPISettings enables the console, the schema registry and the HTTP access of one broker. Those without a
// listener get free ports.
func devAPISettings(listeners map[string]net.Listener) []string {
	// The schema registry and the HTTP access accept the logins of this listener. It has no SASL,
	// so HTTP clients are anonymous like Kafka clients. The setting is explicit so that this also
	// holds if --set enables ACLs.
	settings := []string{"moldau.http.login.listener.name=PLAINTEXT"}
	for key := range usualAPIPorts() {
		address := "127.0.0.1:0"
		if ln := listeners[key]; ln != nil {
			address = ln.Addr().String()
		}
		settings = append(settings, key+"="+address)
	}
	return settings
}

// boundNet is a network on which some addresses are already bound.
type boundNet struct {
	env.Net
	bound []net.Listener
}

func (n boundNet) Listen(ctx context.Context, address string) (net.Listener, error) {
	for _, ln := range n.bound {
		if address == ln.Addr().String() {
			return ln, nil
		}
	}
	return n.Net.Listen(ctx, address)
}

// printDevReady announces that all brokers are serving.
func printDevReady(c *command.CLI, brokers []*broker.Broker, dir string, temporary bool) {
	var infos []broker.Info
	var addresses, httpAddresses []string
	var took time.Duration
	for _, b := range brokers {
		info := b.Info()
		infos = append(infos, info)
		addresses = append(addresses, info.Bootstrap)
		httpAddresses = append(httpAddresses, info.HTTP)
		took = max(took, info.StartupTime)
	}
	if c.Output == "json" {
		_ = json.NewEncoder(c.Stdout).Encode(map[string]any{ // the brokers keep running if this write fails
			"ready":          true,
			"clusterId":      infos[0].ClusterID,
			"bootstrap":      addresses,
			"http":           httpAddresses,
			"console":        infos[0].Console,
			"schemaRegistry": infos[0].Registry,
			"rest":           infos[0].REST,
			"dir":            dir,
			"readyMs":        float64(took.Microseconds()) / 1000,
		})
		return
	}
	if temporary {
		dir += " (removed on exit; keep data with --dir)"
	}
	fmt.Fprintf(c.Stdout, "%s ready in %s  cluster %s  data %s\n", humanize.Plural(int64(len(infos)), "broker"),
		took.Round(time.Millisecond), infos[0].ClusterID, dir)
	for _, info := range infos {
		fmt.Fprintf(c.Stdout, "  broker %d  %s  metrics http://%s/metrics\n", info.NodeID, info.Bootstrap, info.HTTP)
	}
	printURLs(c, infos[0])
	fmt.Fprintln(c.Stdout, "bootstrap servers:", strings.Join(addresses, ","))
	fmt.Fprintln(c.Stdout, "try:", QuickStartCommand(c.Program, addresses[0]))
}
