package config

import (
	"bufio"
	"fmt"
	"io"
	"slices"
	"strings"
)

const referenceIntroduction = `# Configuration keys

Most clusters need only [the keys that matter first](#the-keys-that-matter-first). All keys of [brokers](#broker), [topics](#topic) and
[groups](#group) follow. [Keys without effect](#keys-without-effect) come last.

` + "`moldau config docs KEY`" + ` prints one key. A key that ends in ` + "`.ms`" + ` is in milliseconds.
`

const updateExplanation = `The Update column shows how a key can be changed. A *static* key requires a restart. A *per-broker* key can be set for one running
broker, and a *cluster-wide* key for one or for all.
`

// An essentialKey is a key that most production clusters must decide on.
type essentialKey struct {
	name   string
	advice string
}

// An essentialSection is a table of essential keys of one scope.
type essentialSection struct {
	title string
	scope Scope
	keys  []essentialKey
}

func essentialSections() []essentialSection {
	return []essentialSection{
		{"Identity and addresses of a node", ScopeBroker, []essentialKey{
			{"node.id", "Give each node its own number, and keep it."},
			{"process.roles", "Keep both roles on three or five nodes, and give further nodes only `broker`."},
			{"controller.quorum.voters", "List those three or five nodes as `ID@HOST:PORT`, equally on all nodes."},
			{"listeners", "Set the addresses on which the node accepts connections. The default is local only."},
			{"advertised.listeners", "Set the addresses under which clients and other nodes reach this node."},
			{"controller.listener.names", "Name the listener that carries the metadata, if it has its own."},
			{"log.dirs", "Use a directory on a persistent volume."},
			{"broker.rack", "Name the node's zone, so that the replicas of a partition are in different zones."},
		}},
		{"Defaults for topics", ScopeBroker, []essentialKey{
			{"num.partitions", "Set the number of partitions for topics that are created without one."},
			{"auto.create.topics.enable", "Set `false`, so that a misspelled name is an error and not a new topic."},
			{"log.retention.hours", "Set how long topics without their own `retention.ms` keep records."},
		}},
		{"Built-in services", ScopeBroker, []essentialKey{
			{"moldau.http.listener", "Set `:9644` to serve metrics, probes and a console with logins to the network."},
			{"moldau.schema.registry.listener", "Set `:8081` to serve the schema registry."},
			{"moldau.rest.listener", "Set `:8082` to produce and consume over HTTP."},
			{"moldau.remote.storage.url", "Name a bucket with `s3://`, `gs://` or `abfss://` to allow tiered topics."},
		}},
		{"Security", ScopeBroker, []essentialKey{
			{"listener.security.protocol.map", "Choose `SSL` or `SASL_SSL` for each listener, by its name."},
			{"ssl.keystore.location", "Name the file with the node's key and certificate."},
			{"ssl.truststore.location", "Name the file with the authorities that the node trusts."},
			{"sasl.enabled.mechanisms", "Set `SCRAM-SHA-512` for passwords. The default is Kerberos."},
			{"authorizer.class.name", "Set `org.apache.kafka.metadata.authorizer.StandardAuthorizer` to enforce ACLs."},
			{"super.users", "List the principals of the nodes and the administrator, separated by semicolons."},
		}},
		{"Configs of each topic", ScopeTopic, []essentialKey{
			{"retention.ms", "Set how long records are kept, whether they were read or not. -1 is forever."},
			{"retention.bytes", "Limit the size of each partition. The oldest records are deleted, even if unread."},
			{"cleanup.policy", "Set `compact` to keep the latest record of each key instead."},
			{"max.message.bytes", "Raise it for larger records, together with the limit of the producers."},
			{"flush.messages", "Set it above 1 only if speed matters more than the last seconds before a power loss."},
			{"remote.storage.enable", "Set `true`, and `local.retention.ms`, to move old records to the bucket."},
		}},
	}
}

// WriteMarkdown writes the reference documentation of the DocumentedKeys as Markdown tables: the
// essential keys, the keys of each scope that have an effect, and the others. The output is
// deterministic.
func WriteMarkdown(w io.Writer) error {
	b := bufio.NewWriter(w) // keeps its first error for Flush
	fmt.Fprint(b, referenceIntroduction)
	if err := writeEssentialKeys(b); err != nil {
		return err
	}
	fmt.Fprint(b, "\n## All keys\n\n", updateExplanation)
	for _, part := range []struct {
		scope Scope
		title string
	}{{ScopeBroker, "Broker"}, {ScopeTopic, "Topic"}, {ScopeGroup, "Group"}, {ScopeClientMetrics, "Client metrics"}} {
		writeEffectiveKeys(b, part.title, part.scope)
	}
	writeIgnoredKeys(b)
	return b.Flush()
}

func writeEssentialKeys(w io.Writer) error {
	fmt.Fprint(w, "\n## The keys that matter first\n")
	for _, section := range essentialSections() {
		fmt.Fprintf(w, "\n### %s\n\n", section.title)
		writeTableHeader(w, "Key", "Default", "Advice")
		for _, essential := range section.keys {
			k, ok := Lookup(section.scope, essential.name)
			if !ok || !k.Effect {
				return fmt.Errorf("the essential key %s is unknown or has no effect", essential.name)
			}
			writeTableRow(w, codeSpan(k.Name), formatDefault(k), essential.advice)
		}
	}
	return nil
}

func writeEffectiveKeys(w io.Writer, title string, scope Scope) {
	keys := slices.DeleteFunc(DocumentedKeys(scope), func(k *Key) bool { return !k.Effect })
	if len(keys) == 0 {
		return
	}
	fmt.Fprintf(w, "\n### %s\n\n", title)
	writeTableHeader(w, "Key", "Type", "Default", "Valid values", "Update", "Description")
	for _, k := range keys {
		typeName := strings.ToLower(k.Type.String())
		writeTableRow(w, codeSpan(k.Name), typeName, formatDefault(k), k.Valid(), k.Update.String(), k.Doc)
	}
}

func writeIgnoredKeys(w io.Writer) {
	fmt.Fprint(w, "\n## Keys without effect\n\nMoldau accepts these keys of Apache Kafka and shows their values, "+
		"but ignores them. A few ask for a protection\nthat Moldau lacks, and setting one of those is an error.\n\n")
	writeTableHeader(w, "Key", "Scope", "Default", "Description")
	for _, scope := range []Scope{ScopeBroker, ScopeTopic, ScopeGroup, ScopeClientMetrics} {
		for _, k := range Keys(scope) {
			if !k.Effect {
				writeTableRow(w, codeSpan(k.Name), scope.String(), formatDefault(k), k.Doc)
			}
		}
	}
}

func formatDefault(k *Key) string {
	switch {
	case k.NoDefault:
		return "none"
	case k.Default == "":
		return "empty"
	}
	return codeSpan(k.Default)
}

func codeSpan(text string) string { return "`" + text + "`" }

func writeTableHeader(w io.Writer, titles ...string) {
	writeTableRow(w, titles...)
	fmt.Fprintf(w, "%s|\n", strings.Repeat("|---", len(titles)))
}

func writeTableRow(w io.Writer, cells ...string) {
	for _, cell := range cells {
		fmt.Fprintf(w, "| %s ", strings.ReplaceAll(cell, "|", `\|`))
	}
	fmt.Fprintln(w, "|")
}
