package command

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// A Hint translates a subcommand or flag of rpk, kcat or Kafka's scripts.
type Hint struct {
	// commands holds comma-separated paths without "moldau". "" is the root, and "*" is every
	// command without subcommands.
	Commands string
	Words    string // space-separated subcommands and flags of the other tools
	Advice   string
}

// propertiesFile stands for an argument that names a properties file without --config.
const propertiesFile = "FILE.properties"

// Hints translate the subcommands and flags of other tools.
var Hints = []Hint{
	{"*", "--brokers --broker-list --bootstrap-servers --zookeeper",
		"name the brokers with --bootstrap-server host:port"},
	{"*", "-X -F --config-file --consumer.config --producer.config",
		"--command-config FILE, or flags such as --tls-ca and --sasl-username"},
	{"*", "--user --username --password", "--sasl-username NAME, for the login to the brokers"},
	{"*", "--profile", "--context NAME"},
	{"*", "--json --format", "--output json"},
	{"*", "--no-confirm", "--yes"},
	{"*", "--execute", "leave it out: commands act at once"},

	{"", "-C -G console-consumer", "moldau consume TOPIC"},
	{"", "-P console-producer", "moldau produce TOPIC"},
	{"", "-L", "moldau cluster info, or moldau topic list"},
	{"", "-Q get-offsets", "moldau topic describe NAME"},
	{"", "acls", "moldau acl list"},
	{"", "consumer-groups", "moldau group list"},
	{"", "delete-records", "moldau topic trim-prefix NAME --before POSITION"},
	{"", "transaction transactions", "moldau txn list"},
	{"", "profile", "moldau context list"},
	{"", "start server redpanda", "moldau serve"},
	{"", "broker brokers", "moldau cluster info"},
	{"", "health status", "moldau cluster health"},
	{"", "configs", "moldau config describe TYPE NAME"},
	{"", "registry", "moldau schema list"},
	{"", "share-groups", "moldau group list, or moldau queue list"},
	{"", "partition partitions reassign reassign-partitions", "moldau topic move NAME --partition N --replicas 1,2,3"},
	{"", "leader-election", "moldau cluster elect"},
	{"", "log-dirs logdirs", "moldau cluster log-dirs"},
	{"", "dump-log", "moldau log dump DIR"},
	{"", "logs", "moldau debug logs --node ID"},
	{"", "metadata-quorum", "moldau cluster quorum"},
	{"", "features", "moldau cluster info, or moldau cluster finalize-upgrade"},
	{"", "producer-perf-test consumer-perf-test", "moldau bench produce, or moldau bench consume"},
	{"", "container", "moldau dev"},
	{"", "storage format", "moldau serve (log directories need no formatting)"},

	{"topic", "consume", "moldau consume TOPIC"},
	{"topic", "produce", "moldau produce TOPIC"},
	{"topic", "add-partitions", "moldau topic alter NAME --partitions TOTAL"},
	{"topic", "alter-config", "moldau topic alter NAME --config key=value"},
	{"topic", "trim delete-records truncate purge", "moldau topic trim-prefix NAME --before POSITION"},
	{"topic", "describe-storage", "moldau cluster log-dirs --topic NAME"},
	{"topic", "reassign", "moldau topic move NAME --partition N --replicas 1,2,3"},
	{"topic", "offsets", "moldau topic describe NAME"},
	{"topic list", "-i", "--internal"},
	{"topic list", "-d --detailed", "moldau topic describe NAME"},
	{"topic describe", "-a --all --print-all -c --print-configs", "--all-configs"},
	{"topic describe", "-p --print-partitions -s --print-summary", "leave it out: all sections are shown"},
	{"topic alter", "--delete -d", "--delete-config KEY"},
	{"topic move", "--reassignment-json-file --to", "--partition N --replicas 1,2,3"},
	{"topic move", "--cancel --verify", "moldau cluster reassignments NAME, with --cancel to cancel"},
	{"topic list,topic delete,consume", "--include --whitelist --pattern --match",
		"--regex, and the pattern as an argument"},
	{"topic create,topic describe,topic alter,topic delete,topic move,topic trim-prefix,consume,produce", "--topic -t",
		"name the topic as an argument, without a flag"},
	{"topic create", "--replicas", "--replication-factor N"},
	{"topic create,topic alter", "--topic-config --add-config --set", "--config key=value"},
	{"topic list", "--under-replicated-partitions", "--under-replicated"},
	{"topic list", "--unavailable-partitions", "--offline"},
	{"topic trim-prefix", "-o --offset --to", "--before POSITION"},
	{"topic trim-prefix,consume", "--partitions", "--partition 0,2-4"},

	{"consume", "-o --offset", "--from start, --from end, --from 42 or --from -10; --until sets where to stop"},
	{"consume", "--from-beginning", "--from start, which is the default"},
	{"consume", "-e --exit --timeout-ms", "--until end"},
	{"consume", "-c --num --max-messages", "--max N"},
	{"consume", "--tail --last", "--from -N, which counts in each partition"},
	{"consume", "--print-keys --print-timestamps --print-partitions --print-headers -k",
		"--output json, or a template for --format"},
	{"consume", "--follow", "leave it out: the command waits for new records unless you give --until"},
	{"consume", "-s --use-schema-registry", "--decode"},
	{"produce", "-v --value", "write the value to the standard input: echo VALUE | moldau produce TOPIC"},
	{"produce", "--separator", "--key-separator :"},
	{"debug logs", "-f --follow", "read the node's standard error, as with journalctl or kubectl logs"},
	{"consume", "-G", "--group NAME"},
	{"consume", "-J --json", "--output json"},
	{"consume", "-K -D --property --formatter --formatter-property", `--format '%k %v\n'`},
	{"consume", "--isolation-level --read-committed",
		"--isolation read_committed, which is the default, or read_uncommitted"},
	{"consume,produce", "-C -P -q", "leave out -C, -P and -q"},
	{"produce", "--property --reader-property -f --format", "--key-separator : for lines with keys, or --json"},
	{"produce", "--compression-codec", "--compression zstd"},
	{"produce", "--request-required-acks", "--acks all"},
	{"produce", "-Z", "--tombstone"},
	{"produce", "-l", "name the file as an argument after the topic"},
	{"produce", "--allow-auto-topic-creation", "--auto-create"},

	{"group", "--reset-offsets reset-offsets reset", "moldau group seek NAME --to POSITION"},
	{"group", "--delete-offsets offset-delete", "moldau group delete NAME --topic TOPIC"},
	{"group", "lag", "moldau group describe NAME"},
	{"group describe", "--all-groups", "--regex '.*'"},
	{"group describe", "--members --offsets --state --verbose -s", "leave it out: all sections are shown"},
	{"group seek", "--shift-by",
		"edit the output of moldau group offsets NAME, and give it to moldau group seek --file"},
	{"group seek", "--all-topics", "leave it out: the default is all topics with committed offsets"},
	{"group describe,group seek,group delete,group offsets", "--group",
		"name the group as an argument, without a flag"},
	{"group seek", "--to-earliest --to-latest --to-offset --to-datetime --by-duration",
		"--to start, --to end, --to 42, --to @2026-01-01T15:04:05Z or --to @-1h"},
	{"group seek", "--to-file --from-file", "--file FILE"},
	{"group seek", "--topics", "--topic TOPIC"},
	{"group seek", "--execute", "leave it out: offsets are committed unless you give --dry-run"},

	{"acl create,acl delete", "--allow-principal --deny-principal", "--principal NAME, with --deny for a denial"},
	{"acl create,acl list,acl delete", "--allow-host --deny-host", "--host ADDRESS"},
	{"acl create,acl list,acl delete", "--resource-pattern-type",
		"--topic-prefix, --group-prefix or --transactional-id-prefix"},
	{"acl create,acl delete", "--producer --consumer",
		"--operation write for a producer, --operation read for a consumer"},

	{"cluster", "status metadata describe", "moldau cluster info"},
	{"cluster", "config", "moldau config describe broker"},
	{"cluster", "brokers version", "moldau cluster info"},
	{"cluster", "logdirs", "moldau cluster log-dirs"},
	{"cluster", "partitions move reassign transfer-leadership",
		"moldau topic move NAME --partition N, with --replicas or --leader"},
	{"cluster", "maintenance", "moldau cluster can-restart NODE; a node hands over its leaderships when it stops"},
	{"cluster", "txn", "moldau txn list"},
	{"cluster", "quotas", "moldau quota list"},
	{"cluster elect", "--unclean --election-type",
		"--without NODE for an unclean election, and nothing for a preferred one"},
	{"cluster elect", "--leader --to", "moldau topic move NAME --partition N --leader NODE"},
	{"cluster elect,cluster reassignments", "--topic -t", "name the topic as an argument, without a flag"},
	{"cluster elect", "--all-topic-partitions", "leave it out: the default is all topics"},
	{"cluster health", "-e --exit-when-healthy --wait", "repeat the command until its exit code is 0"},
	{"debug bundle,debug profile", "-o --out", "--file PATH"},
	{"debug", "pprof", "moldau debug profile KIND"},
	{"queue", "send push publish enqueue produce", "moldau produce QUEUE"},
	{"security", "user", "moldau user list"},
	{"security", "acl", "moldau acl list"},
	{"context", "current", "moldau context list"},
	{"config describe", "--regex -r", "moldau topic describe --regex PATTERN"},
	{"config set", "--regex -r", "moldau topic alter --regex PATTERN --config key=value"},
	{"serve", "--port -p --host --listen --kafka-addr", "--set listeners=PLAINTEXT://localhost:19092"},
	{"serve", "--advertise-kafka-addr", "--set advertised.listeners=PLAINTEXT://HOST:PORT"},
	{"serve", "--dir --data-dir --log-dir --log-dirs", "--set log.dirs=DIR"},
	{"serve", "--node-id", "--set node.id=ID"},
	{"serve", "--seeds", "--join HOST:PORT"},
	{"serve", "--brokers", "moldau dev --brokers 3"},
	{"dev", "--config", "--set key=value"},
	{"dev", "-n --nodes", "--brokers N"},
	{"dev", "--data-dir", "--dir DIR"},
	{"config", "get list", "moldau config describe TYPE NAME"},
	{"config", "alter --alter", "moldau config set TYPE NAME key=value"},
	{"config describe,config set", "--entity-type --entity-name --add-config",
		"give the type, the name and any key=value as arguments"},
	{"serve,config check", "--override", "--set key=value"},
	{"serve,config check", propertiesFile, "--config FILE"},
}

// hintsFor returns advice for each argument that belongs to another tool or command. args is a command
// line that cmd has rejected.
func hintsFor(cmd *cobra.Command, args []string) []string {
	// kubectl and kafkactl put the verb first, as in "get topics". meant is the equivalent command.
	if meant := reorderedCommand(cmd.Root(), args); meant != nil && !cmd.HasParent() {
		return []string{fmt.Sprintf("instead of %s %s: %s", args[0], args[1], meant.CommandPath())}
	}
	var all []string
	for i, arg := range args {
		if arg == "--" { // another program's arguments follow
			break
		}
		if line := hintFor(cmd, hintWord(args, i)); line != "" && !slices.Contains(all, line) {
			all = append(all, line)
		}
	}
	return all
}

// hintFor returns a line of advice about one word of a command line, or "".
func hintFor(cmd *cobra.Command, word string) string {
	name, isLongFlag := strings.CutPrefix(word, "--")
	isShortFlag := len(word) == 2 && word[0] == '-'
	isOwnFlag := (isLongFlag && cmd.Flag(name) != nil) || (isShortFlag && cmd.Flags().ShorthandLookup(word[1:]) != nil)
	// An -o that gets here has no output format as its value (see hintWord), so it is probably the
	// offset flag of rpk or kcat.
	if isOwnFlag && word != "-o" {
		return ""
	}
	if advice := adviceFor(cmd, word); advice != "" {
		return fmt.Sprintf("instead of %s: %s", word, advice)
	}
	if isShortFlag && !cmd.HasSubCommands() {
		return explainUnknownShorthand(cmd, word[1:])
	}
	if !isLongFlag {
		return ""
	}
	if sub := subcommandFor(cmd, name); sub != nil { // Kafka's scripts select the action with a flag, such as --list
		return fmt.Sprintf("instead of %s: %s", word, sub.CommandPath())
	}
	if TakesOnlySubcommands(cmd) {
		return ""
	}
	return explainUnknownFlag(cmd, name)
}

// adviceFor prefers a hint for cmd to one for "*". The latter are about the flags of a complete
// command, so they do not apply while a subcommand is still missing.
func adviceFor(cmd *cobra.Command, word string) (advice string) {
	path := strings.TrimSpace(strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()))
	for _, h := range Hints {
		switch {
		case !slices.Contains(strings.Fields(h.Words), word):
		case slices.Contains(strings.Split(h.Commands, ","), path):
			return h.Advice
		case h.Commands == "*" && !cmd.HasSubCommands():
			advice = h.Advice
		}
	}
	return advice
}

// hintWord returns args[i] as the hints spell it, which for a flag is without an attached value.
// It returns "" for -o with a format, because only its value tells it from the offset flag of rpk and kcat.
func hintWord(args []string, i int) string {
	arg := args[i]
	switch {
	case strings.HasPrefix(arg, "--"):
		name, _, _ := strings.Cut(arg, "=")
		return name
	case strings.HasPrefix(arg, "-") && len(arg) > 1:
		name := arg[:2]
		value := strings.TrimPrefix(arg[2:], "=")
		if value == "" && i+1 < len(args) {
			value = args[i+1]
		}
		if name == "-o" && slices.Contains([]string{"text", "json", "yaml", "wide", "table"}, value) {
			return ""
		}
		return name
	case strings.HasSuffix(arg, ".properties") && i > 0 && args[i-1] != "--config":
		return propertiesFile
	}
	return arg
}
