// Package serve has the commands that run brokers (serve, dev and demo), and those that prepare a
// node: kubernetes, config check and config docs. It hands the console and the REST proxy to the broker.
package serve

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/redact"
	"github.com/moldau/moldau/internal/node/broker"
)

// New returns the command that runs a broker.
func New(c *command.CLI) *cobra.Command {
	var flags command.ConfigFlags // --config and --set
	var join []string
	var applyFile string
	var readyMessage string
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a broker",
		Long: `Run a broker. No configuration is needed: data goes to ./moldau-data, clients connect
to 127.0.0.1:9092, and http://127.0.0.1:9644 serves the web console, /metrics, /healthz
and /readyz. moldau.schema.registry.listener enables the schema registry, and
moldau.rest.listener producing and consuming over HTTP.

Settings have Apache Kafka's names. In order of precedence they come from --set, from
MOLDAU_* variables (MOLDAU_LOG_RETENTION_MS for log.retention.ms), from the KAFKA_*
variables of Kafka's container image, from the file of --config, and from the defaults.
'moldau config check' validates them, and 'moldau config docs' prints every key.

--join adds a new node to a running cluster, which may be a single node. Give the
inter-broker listener of any member. The node is assigned a free ID unless node.id is set. Or give
all nodes the same controller.quorum.voters and start them in any order.`,
		Example: `  moldau serve
  moldau serve --config server.properties
  moldau serve --set moldau.schema.registry.listener=127.0.0.1:8081
  moldau serve --set listeners=PLAINTEXT://localhost:19092 --set log.dirs=/var/lib/moldau
  moldau serve --set listeners=PLAINTEXT://127.0.0.1:29092 --set moldau.http.listener=127.0.0.1:29644
  moldau serve --set listeners=PLAINTEXT://10.0.0.2:9092 --join 10.0.0.1:9092`,
		Args: command.ArgsBetween(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			for _, address := range join {
				if _, port, _ := net.SplitHostPort(address); port == "" {
					return command.Usagef("--join %s: expected host:port, such as node1:9092", address)
				}
			}
			// --join and --apply are short forms of two settings.
			if len(join) > 0 {
				flags.Set = append(flags.Set, config.JoinKey+"="+strings.Join(join, ","))
			}
			if applyFile != "" {
				flags.Set = append(flags.Set, config.ApplyFileKey+"="+applyFile)
			}
			sources, err := flags.Sources(c.Env)
			if err != nil {
				return command.Usagef("%v", err)
			}
			settings, err := config.Load(sources)
			if err != nil {
				return command.Usagef("%v", err)
			}
			// Whoever names the address gets only that one. The default and localhost mean both.
			listeners, _ := settings.Explicit("listeners")
			hasIPv6 := !strings.Contains(listeners.Value, "127.0.0.1")
			return withPortInUseHint(serve(cmd.Context(), c, settings, sources.File, hasIPv6, func(b *broker.Broker) {
				printReady(c, b.Info())
				if readyMessage != "" {
					printReadyMessage(c, settings, readyMessage)
				}
			}))
		},
	}
	flags.Register(cmd)
	cmd.Flags().StringVar(&applyFile, "apply", "", applyFlagUsage)
	cmd.Flags().StringVar(&readyMessage, "ready-message", "",
		"also write this line to standard error once clients are served, for a tool that waits for it")
	cmd.Flags().StringSliceVar(&join, "join", nil,
		"join the cluster of the node at host:port; needed only at the first start")
	return cmd
}

// serve runs a broker until ctx is done. file has the lines of --config, also those that are overridden.
func serve(
	ctx context.Context, c *command.CLI, settings *config.Settings, file []config.Setting, ipv6Loopback bool,
	ready func(*broker.Broker),
) error {
	resolved, err := config.ResolveBroker(settings.Static())
	if err != nil {
		return command.Usagef("%v", err)
	}
	logger := command.NewLogger(c.Stderr, resolved.LogFormat, resolved.LogLevel)
	logger.Info("starting Moldau", "version", c.SoftwareVersion())
	for _, w := range slices.Concat(settings.UnknownKeys(), settings.Warnings()) {
		logger.Warn(w)
	}
	warnAboutContainer(c, logger, resolved)
	if err := checkVolumes(c, logger, resolved.DataDirs()); err != nil {
		return err
	}
	// Unless GOGC is set, this keeps adapting the frequency of garbage collection to the heap.
	command.TuneGC(ctx, c, gcPercent)
	err = RunWithStartupFile(ctx, c, broker.Options{
		Env:           env.Real(),
		Logger:        logger,
		Static:        settings.Static(),   // the values by key
		Resolver:      settings.Resolver(), // rereads config providers and password files
		Settings:      settings.All(),
		Secrets:       redact.SecretVariables(c.Env), // the values of variables that look like secrets
		Version:       c.SoftwareVersion(),
		MemoryLimit:   limitMemory(c),
		SecondAddress: imageAddress(settings, file, resolved.Listeners),
		IPv6Loopback:  ipv6Loopback,
		NewConsole:    newConsole,
		NewRESTProxy:  newRESTProxy,
		LingerContext: command.UntilNextInterrupt, // a second signal ends the wait, and the stop stays clean
	}, ready)
	// The hint says what to do if the broker may not use one of its log directories.
	return withVolumeHint(c, err, resolved.DataDirs())
}

// printReadyMessage writes the line of --ready-message at any log level. In a log of JSON lines, it is one too.
func printReadyMessage(c *command.CLI, settings *config.Settings, message string) {
	resolved, _ := config.ResolveBroker(settings.Static()) // the broker has started with them
	if resolved.LogFormat == "json" {
		command.NewLogger(c.Stderr, resolved.LogFormat, "info").Info(message)
		return
	}
	fmt.Fprintln(c.Stderr, message)
}

// printURLs lists the web console and the HTTP APIs of a broker.
func printURLs(c *command.CLI, info broker.Info) {
	if info.Console != "" {
		fmt.Fprintln(c.Stdout, "web console at", info.Console)
	}
	if info.Registry != "" {
		fmt.Fprintln(c.Stdout, "schema registry at", info.Registry)
	}
	if info.REST != "" {
		fmt.Fprintln(c.Stdout, "HTTP access at", info.REST)
	}
}

// printReady announces that the broker is serving, with its addresses and a first command to try.
func printReady(c *command.CLI, info broker.Info) {
	if c.Output == "json" {
		_ = json.NewEncoder(c.Stdout).Encode(map[string]any{ // the broker keeps running if this write fails
			"ready":          true,
			"clusterId":      info.ClusterID,
			"nodeId":         info.NodeID,
			"listeners":      info.Listeners,
			"http":           info.HTTP,
			"console":        info.Console,
			"schemaRegistry": info.Registry,
			"rest":           info.REST,
			"logDirs":        info.LogDirs,
			"readyMs":        float64(info.StartupTime.Microseconds()) / 1000,
		})
		return
	}
	fmt.Fprintf(c.Stdout, "ready in %s  listeners %s  data %s  cluster %s  node %d\n",
		info.StartupTime.Round(100*time.Microsecond),
		strings.Join(info.Listeners, ","), strings.Join(info.LogDirs, ","), info.ClusterID, info.NodeID)
	printURLs(c, info)
	if info.HTTP != "" {
		scheme := "http"
		if info.HTTPS {
			scheme = "https"
		}
		fmt.Fprintf(c.Stdout, "metrics and health at %s://%s/metrics /healthz /readyz\n", scheme, info.HTTP)
	}
	// The suggested command has no credentials.
	if info.Protocol == config.PLAINTEXT {
		fmt.Fprintln(c.Stdout, "try:", QuickStartCommand(c.Program, info.Bootstrap))
	}
}

// QuickStartCommand returns a shell command that produces and consumes a record on a new broker.
func QuickStartCommand(program, bootstrap string) string {
	return fmt.Sprintf("echo hello | %[1]s produce greetings --auto-create -b %[2]s && %[1]s consume greetings "+
		"--from start -b %[2]s", program, bootstrap)
}

// withPortInUseHint adds a hint to an "address already in use" error and returns other errors
// unchanged.
func withPortInUseHint(err error) error {
	if !env.AddressInUse(err) {
		return err
	}
	hint := "use another port with --set listeners=PLAINTEXT://localhost:19092"
	for _, setting := range []string{
		"moldau.http.listener=127.0.0.1:19644",
		config.RegistryListenerKey + "=127.0.0.1:18081",
		config.RESTListenerKey + "=127.0.0.1:18082",
	} {
		if key, _, _ := strings.Cut(setting, "="); strings.Contains(err.Error(), key) {
			hint = "use another port with --set " + setting
		}
	}
	return &admin.Error{Message: err.Error(), Hint: hint, Err: err}
}
