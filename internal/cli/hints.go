package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// A hint translates a subcommand or flag of rpk, kcat or Kafka's scripts.
type hint struct {
	commands string // comma-separated paths without "moldau"; "" is the root, "*" is every command
	words    string // space-separated subcommands and flags of the other tools
	advice   string
}

// propertiesFile stands for an argument that names a properties file without --config.
const propertiesFile = "FILE.properties"

var hints = []hint{
	{"*", "--brokers --broker-list --bootstrap-servers --zookeeper",
		"name the brokers with --bootstrap-server host:port"},

	{"", "-C -G console-consumer", "moldau consume TOPIC"},
	{"", "-P console-producer", "moldau produce TOPIC"},
	{"", "-L", "moldau cluster info, or moldau topic list"},
	{"", "-Q get-offsets", "moldau topic describe NAME"},
	{"", "acls", "moldau acl list"},
	{"", "consumer-groups", "moldau group list"},
	{"", "delete-records", "moldau topic trim-prefix NAME --before POSITION"},
	{"", "transaction transactions", "moldau txn list"},
	{"", "profile", "moldau context list"},
	{"", "start run server redpanda", "moldau serve"},
	{"", "storage format", "moldau serve (log directories need no formatting)"},

	{"topic", "consume", "moldau consume TOPIC"},
	{"topic", "produce", "moldau produce TOPIC"},
	{"topic", "add-partitions", "moldau topic alter NAME --partitions TOTAL"},
	{"topic", "alter-config", "moldau topic alter NAME --config key=value"},
	{"topic", "trim delete-records truncate purge", "moldau topic trim-prefix NAME --before POSITION"},
	{"topic", "ls", "moldau topic list"},
	{"topic", "rm remove", "moldau topic delete NAME"},
	{"topic", "info describe-storage", "moldau topic describe NAME"},
	{"topic create,topic describe,topic alter,topic delete,topic trim-prefix,consume,produce", "--topic -t",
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
	{"group", "ls", "moldau group list"},
	{"group describe,group seek,group delete,group offsets", "--group",
		"name the group as an argument, without a flag"},
	{"group seek", "--to-earliest --to-latest --to-offset --to-datetime --by-duration",
		"--to start, --to end, --to 42, --to @2026-01-01T15:04:05Z or --to @-1h"},
	{"group seek", "--to-file --from-file", "--file FILE"},
	{"group seek", "--topics", "--topic TOPIC"},
	{"group seek", "--execute", "leave it out: offsets are committed unless you give --dry-run"},

	{"acl", "create", "moldau acl add"},
	{"acl", "delete", "moldau acl remove"},
	{"acl add,acl remove", "--allow-principal --deny-principal", "--principal NAME, with --deny for a denial"},
	{"acl add,acl list,acl remove", "--allow-host --deny-host", "--host ADDRESS"},
	{"acl add,acl list,acl remove", "--resource-pattern-type",
		"--topic-prefix, --group-prefix or --transactional-id-prefix"},
	{"acl add,acl remove", "--producer --consumer",
		"--operation write for a producer, --operation read for a consumer"},

	{"cluster", "status metadata describe", "moldau cluster info"},
	{"cluster", "config", "moldau config describe broker"},
	{"config", "get list", "moldau config describe TYPE NAME"},
	{"config", "alter --alter", "moldau config set TYPE NAME key=value"},
	{"config describe,config set", "--entity-type --entity-name --add-config",
		"give the type, the name and any key=value as arguments"},
	{"serve,config check", "--override", "--set key=value"},
	{"serve,config check", propertiesFile, "--config FILE"},
}

// hintsFor returns advice for each argument that belongs to another Kafka tool. args is a command
// line that cmd has rejected.
func hintsFor(cmd *cobra.Command, args []string) []string {
	path := strings.TrimSpace(strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()))
	var all []string
	for i := range args {
		word := hintWord(args, i)
		advice := adviceFor(path, word)
		// Kafka's scripts select the action with a flag, such as --list.
		if action, ok := strings.CutPrefix(word, "--"); ok && advice == "" {
			if slices.ContainsFunc(cmd.Commands(), func(sub *cobra.Command) bool { return sub.Name() == action }) {
				advice = cmd.CommandPath() + " " + action
			}
		}
		if line := fmt.Sprintf("instead of %s: %s", word, advice); advice != "" && !slices.Contains(all, line) {
			all = append(all, line)
		}
	}
	return all
}

func adviceFor(path, word string) string {
	for _, h := range hints {
		applies := h.commands == "*" || slices.Contains(strings.Split(h.commands, ","), path)
		if applies && slices.Contains(strings.Fields(h.words), word) {
			return h.advice
		}
	}
	return ""
}

// hintWord returns args[i] as the hints spell it, which for a flag is without an attached value.
// It returns "" for a valid -o, because only its value tells it from the offset flag of rpk and kcat.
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
		if name == "-o" && (value == "text" || value == "json") {
			return ""
		}
		return name
	case strings.HasSuffix(arg, ".properties") && i > 0 && args[i-1] != "--config":
		return propertiesFile
	}
	return arg
}
