package lint

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// An importRule limits what some files may import. All fields but reason are lists of paths,
// separated by spaces. A path includes the packages below it, unless it ends in $. Paths in this
// module are relative to its root, which is ".".
//
// A rule has one of two forms:
//   - A layer names a directory and all packages of this module that it may import. Every file
//     needs a layer, and the one with the longest directory applies.
//   - A restriction names imports, and either the only places that may use them or the places that
//     may not. Each library needs one. Tests and the module in test/ are exempt.
type importRule struct {
	layer          string
	mayImport      string
	testsMayImport string // in addition to mayImport

	imports string
	onlyIn  string
	notIn   string

	reason string
}

const (
	anywhere = "."
	// The packages that each layer adds to those below it.
	upToKit    = ".$ internal/kit"
	upToProto  = upToKit + " internal/proto internal/config internal/schemaformat internal/security"
	upToStore  = upToProto + " internal/store"
	upToCore   = upToStore + " internal/core"
	upToClient = upToProto + " internal/client internal/core/access streams/serde"
	pureCode   = ".$ internal/proto internal/config internal/schemaformat " +
		"internal/kit/humanize internal/kit/must internal/kit/redact internal/kit/saturate internal/kit/units"
	// The layers between the runtime of the streams library and its typed API.
	upToWindows = upToProto + " streams/serde$ streams/internal/data streams/internal/window"
	upToCaches  = upToWindows + " streams/internal/taskrunner streams/internal/cache"
	upToPlan    = upToCaches + " streams/internal/plan"
	// clients are the directories whose code talks to brokers through the protocol.
	clients = "bench iceberg internal/cli internal/client internal/connector internal/testkit internal/web moldautest"
	// aboveRuntime are the packages of the streams library that handle decoded records.
	aboveRuntime = "streams/internal/data streams/internal/window streams/internal/cache streams/internal/plan " +
		"streams/internal/keycheck streams/internal/query streams/internal/operator"
	// testKit may be imported by the tests of every layer.
	testKit = "internal/testkit"
	// belowNode are the directories that only the broker and its tools use.
	belowNode  = "internal/config internal/core internal/proto internal/schemaformat internal/store"
	brokerCode = belowNode + " internal/node internal/sim internal/tools"
)

// importRules enforces the layers of ARCHITECTURE.md and the choices of docs/internals/dependencies.md.
var importRules = []importRule{
	{
		layer:  ".$",
		reason: "every package imports the root package, so it has no dependencies",
	},
	{
		layer:     "internal/kit",
		mayImport: upToKit,
		reason:    "kit knows nothing about brokers, so that every layer can use it",
	},
	{
		layer:          "internal/proto",
		mayImport:      pureCode,
		testsMayImport: upToKit,
		reason:         "proto only encodes and decodes, without files, clocks or metrics",
	},
	{
		layer:          "internal/config",
		mayImport:      pureCode,
		testsMayImport: upToKit,
		reason:         "core validates configs, so their code is as pure",
	},
	{
		layer:     "internal/schemaformat",
		mayImport: "internal/kit/timetext",
		reason:    "the registry and its clients share these parsers",
	},
	{
		layer:     "internal/security",
		mayImport: upToProto,
		reason:    "brokers and clients share the code for keys and logins",
	},
	{
		layer:          "internal/core",
		mayImport:      pureCode + " internal/core",
		testsMayImport: upToKit,
		reason:         "core holds deterministic state machines, which get all input as arguments",
	},
	{
		layer:          "internal/store",
		mayImport:      upToStore,
		testsMayImport: "internal/tools/logtool",
		reason:         "store persists bytes without interpreting them; only node combines it with core",
	},
	{
		layer:          "internal/node",
		mayImport:      upToCore + " internal/node",
		testsMayImport: "internal/client internal/tools/logtool",
		reason:         "the broker does not depend on its clients or tools",
	},
	{
		layer:     "internal/node/listener/server",
		mayImport: upToProto + " internal/core/access internal/node/listener/audit internal/node/listener/prelogin",
		reason:    "server transfers frames and does not know the handlers",
	},
	{
		layer:          "internal/node/control/quorum",
		mayImport:      upToStore + " internal/core/health internal/node/peer",
		testsMayImport: "internal/node/listener/server",
		reason:         "quorum replicates opaque entries, which its state machine interprets",
	},
	{
		layer:     "internal/node/replication/partition",
		mayImport: upToCore,
		reason:    "a partition joins one log to its replica state and does not know its callers",
	},
	{
		layer:     "internal/node/read/logreader",
		mayImport: upToCore + " internal/node/replication/partition internal/node/read/remotereader",
		reason:    "logreader knows neither connections nor sessions, so that any kind of request can use it",
	},
	{
		layer:     "internal/node/read/fetchsession",
		mayImport: upToProto + " internal/node/replication/partition",
		reason:    "a fetch session remembers partitions; the handler authorizes and reads them",
	},
	{
		layer:     "internal/node/coordinator$",
		mayImport: upToStore + " internal/core/rsm internal/node/replication/partition",
		reason:    "the coordinator runtime is independent of the state machines that it runs",
	},
	{
		layer:          "internal/node/listener/httpserver",
		mayImport:      upToProto + " internal/core/access internal/node/listener/prelogin internal/node/listener/sasl",
		testsMayImport: "internal/core/metadata",
		reason:         "httpserver routes and authenticates requests, and does not know the handlers",
	},
	{
		layer:     "internal/node/observe/diagnostics",
		mayImport: upToProto,
		reason:    "diagnostics must be available before the components exist, and while they hang",
	},
	{
		layer:     "internal/node/observe/status",
		mayImport: upToCore + " internal/node/replication/partition internal/node/listener/prelogin",
		reason:    "components write their own metrics and warnings, so status does not know them",
	},
	{
		layer:     "internal/tools",
		mayImport: upToCore + " internal/node",
		reason:    "offline tools work on files, with the same code as the broker",
	},
	{
		layer:     "internal/sim",
		mayImport: upToCore + " internal/node",
		reason:    "the simulator drives the broker's components, and has its own clients",
	},
	{
		layer:          "internal/client/admin",
		mayImport:      upToProto + " internal/core/access",
		testsMayImport: anywhere,
		reason:         "admin is a Kafka client and returns values, so that any front end can use it",
	},
	{
		layer:     "internal/client/rebalance",
		mayImport: upToProto + " internal/client/admin$ internal/client/rebalance",
		reason:    "replicas move in the same way, whichever feature their topic belongs to",
	},
	{
		layer:  "internal/client/rebalance/placement",
		reason: "placement is arithmetic, without requests",
	},
	{
		layer:     "internal/client/recordjson",
		mayImport: upToProto + " streams/serde",
		reason:    "the command line, the console and HTTP access share the JSON form of a record",
	},
	{
		layer:          "internal/client",
		mayImport:      upToClient,
		testsMayImport: anywhere,
		reason:         "these are Kafka clients, so they cannot bypass ACLs and quotas, and work with Apache Kafka",
	},
	{
		layer:          "internal/client/loadgen",
		testsMayImport: anywhere,
		reason:         "a load generator must not share code with the broker that it measures",
	},
	{
		layer:          "internal/web",
		mayImport:      upToClient,
		testsMayImport: anywhere,
		reason:         "a broker serves these, but they are Kafka clients with the permissions of their user",
	},
	{
		layer:          "internal/connector",
		mayImport:      upToClient,
		testsMayImport: anywhere,
		reason:         "a connector is a Kafka client in a process of its own",
	},
	{
		layer:          "internal/connector/hook",
		mayImport:      upToClient + " internal/connector$ internal/node/listener/prelogin",
		testsMayImport: anywhere,
		reason:         "a hook is a connector whose port has the same limits as those of a broker before a login",
	},
	{
		layer: "internal/cli",
		mayImport: upToClient + " examples/pageviews internal/connector internal/node/broker internal/store " +
			"internal/tools internal/web streams",
		reason: "a command acts as a client, starts a whole broker or runs an offline tool",
	},
	{
		layer:     "internal/cli/command",
		mayImport: upToClient,
		reason:    "moldau-iceberg imports it, and must not compile the broker or the other commands",
	},
	{
		layer:     "internal/cli/connector",
		mayImport: upToClient + " internal/cli/command internal/connector$",
		reason:    "moldau-iceberg imports it, and must not compile the broker or the other commands",
	},
	{
		layer:     "cmd",
		mayImport: "internal/cli$ internal/cli/command",
		reason:    "main only calls internal/cli",
	},
	{
		layer: "iceberg",
		mayImport: upToKit + " internal/cli/command internal/cli/connector internal/client internal/connector$ " +
			"internal/store/objectstore streams/serde",
		reason: "the Iceberg sink is a Kafka client",
	},
	{
		layer:     "internal/lint",
		mayImport: "internal/config",
		reason:    "the checks read the source instead of linking it, so that they are quick",
	},
	{
		layer:  testKit,
		reason: "the tests of every layer import these packages",
	},
	{
		layer:     "internal/testkit/golden",
		mayImport: "internal/kit/env",
		reason:    "the tests of every layer import it, and some pin the files of an env.FS",
	},
	{
		layer:     "internal/testkit/machine",
		mayImport: "internal/kit/env",
		reason:    "the tests of package broker import it, so it must not import that package",
	},
	{
		layer:     "internal/testkit/cluster",
		mayImport: "internal/kit internal/node/broker internal/config internal/store/objectstore " + testKit,
		reason:    "a test cluster starts whole brokers and otherwise acts as a client",
	},
	{
		layer:          "moldautest",
		mayImport:      "internal/store/objectstore internal/testkit/cluster",
		testsMayImport: anywhere,
		reason:         "moldautest wraps the test cluster and otherwise acts as a client",
	},
	{
		layer:          "streams",
		mayImport:      upToProto,
		testsMayImport: "moldautest",
		reason:         "the streams library is a client and knows brokers only through the protocol",
	},
	{
		layer:          "streams/internal",
		mayImport:      upToProto + " streams/serde$ streams/state",
		testsMayImport: "moldautest",
		reason:         "the runtime handles bytes; the typed API is built on top of it",
	},
	{
		layer:     "streams/internal/data",
		mayImport: upToKit + " streams/serde$ streams/internal/deepcopy",
		reason:    "all layers of a topology share these types",
	},
	{
		layer:     "streams/internal/window",
		mayImport: upToWindows,
		reason:    "the bounds of windows are plain arithmetic",
	},
	{
		layer:     "streams/internal/cache",
		mayImport: upToCaches + " streams/internal/slotindex",
		reason:    "a cache knows its store, and nothing of the topology",
	},
	{
		layer:     "streams/internal/plan",
		mayImport: upToPlan,
		reason:    "the planner knows operators only through plan.Operator",
	},
	{
		layer:     "streams/internal/keycheck",
		mayImport: upToPlan + " streams/internal/storequery",
		reason:    "both operators and queries locate keys",
	},
	{
		layer:     "streams/internal/query",
		mayImport: upToPlan + " streams/internal/keycheck streams/internal/storequery",
		reason:    "queries read snapshots and bypass the operators",
	},
	{
		layer:     "streams/internal/operator",
		mayImport: upToPlan + " streams/internal/deepcopy streams/internal/keycheck",
		reason:    "operators do not know the user's types, so they are compiled once",
	},
	{
		layer:     "streams/internal/conformance",
		mayImport: upToKit + " streams",
		reason:    "the conformance tests use the library as an application does",
	},
	{
		layer:     "streams/internal/batchtest",
		mayImport: upToProto + " moldautest streams",
		reason:    "generated topologies use the library as an application does",
	},
	{
		layer:  "streams/internal/jsonutf8",
		reason: "the serdes import it, and must not depend on the runtime",
	},
	{
		layer:          "streams/serde",
		mayImport:      ".$ streams/internal/jsonutf8 internal/kit/jsonvalue internal/kit/timetext",
		testsMayImport: upToProto + " streams",
		reason:         "applications use serdes without the rest of the library",
	},
	{
		layer:          "streams/state",
		mayImport:      "streams/internal/memlimit",
		testsMayImport: upToProto + " streams",
		reason:         "a storage engine stores bytes without interpreting them",
	},
	{
		layer:          "examples",
		mayImport:      "streams",
		testsMayImport: anywhere,
		reason:         "example applications use only the public API",
	},
	{
		layer: "bench",
		mayImport: "examples internal/security/pki internal/client/loadgen " +
			"internal/testkit/poll internal/testkit/process internal/testkit/wan",
		reason: "a benchmark must not share code with the broker that it measures",
	},
	{
		layer:     "bench/nexmark/app",
		mayImport: "examples streams internal/testkit/process",
		reason:    "the measured application uses only the public API, and reports its own memory",
	},
	{
		layer:     "bench/streams/app",
		mayImport: "examples streams",
		reason:    "the measured application uses only the public API",
	},
	{
		layer:     "test",
		mayImport: anywhere,
		reason:    "black-box tests also inspect files and metadata",
	},

	{
		imports: "internal/node/api",
		onlyIn:  "internal/node/broker internal/sim",
		reason:  "request handlers call the components, not the reverse",
	},
	{
		imports: "internal/node/broker",
		notIn:   "internal/node internal/tools",
		reason:  "broker wires the components together; no component or tool depends on it",
	},
	{
		imports: "internal/web",
		onlyIn:  "internal/cli/serve internal/web",
		reason:  "only the commands that run a broker hand it the web servers",
	},
	{
		imports: testKit,
		onlyIn:  "bench moldautest " + testKit,
		reason:  "the binary and the streams library contain no test code",
	},
	{
		imports: "examples",
		onlyIn:  "bench examples internal/cli/demo",
		reason:  "the demo is the only part of the binary that imports an example",
	},

	{
		imports: "log$ os/exec os/signal",
		notIn:   brokerCode + " internal/web/console internal/kit internal/security",
		reason:  "the broker logs through its caller's logger, starts no processes and stops through its context",
	},
	{
		imports: "crypto/rand",
		notIn:   brokerCode,
		reason:  "get randomness from kit/env, so that tests are reproducible",
	},
	{
		imports: "log/slog",
		notIn:   belowNode,
		reason:  "return the error; internal/node logs it once",
	},
	{
		imports: "context io/fs net$ os$ runtime$ sync unsafe",
		notIn:   "internal/core",
		reason:  "core has no I/O and no locks, so that replaying a log restores the same state",
	},

	{
		imports: "github.com/twmb/franz-go/pkg/kmsg",
		onlyIn: clients + " internal/core/clustertime internal/core/controller internal/core/group " +
			"internal/core/txn internal/node internal/proto/adminop internal/proto/wire internal/sim " +
			"internal/tools/backup streams/internal/kafka",
		reason: "only code that sends or handles requests uses the message structs",
	},
	{
		imports: "github.com/twmb/franz-go/pkg/sasl",
		onlyIn:  anywhere,
		reason:  "nodes log in to each other as clients do",
	},
	{
		imports: "github.com/twmb/franz-go",
		onlyIn:  clients + " internal/node/broker internal/node/mirror streams",
		reason:  "the broker is a Kafka client only for mirrors",
	},
	{
		imports: "github.com/jcmturner/gokrb5",
		onlyIn:  "internal/security/kerberos",
		reason:  "kerberos bounds the library's input, recovers from its panics and hides the secrets in its errors",
	},
	{
		imports: "go.etcd.io/raft",
		onlyIn:  "internal/node/control/quorum",
		reason:  "quorum hides the consensus library",
	},
	{
		imports: "cloud.google.com/go/compute/metadata github.com/aws github.com/Azure/azure-sdk-for-go",
		onlyIn:  "internal/store/objectstore$",
		reason:  "objectstore hides the clouds, and the secrets in the errors of their libraries",
	},
	{
		imports: "github.com/minio/minio-go",
		onlyIn:  "bench/tier internal/store/objectstore$",
		reason:  "objectstore hides the S3 client and the differences between servers",
	},
	{
		imports: "github.com/bufbuild/protocompile google.golang.org/protobuf",
		onlyIn: "iceberg internal/node/control/quorum internal/proto/otlp internal/schemaformat " +
			"internal/client/recordjson/csvrows streams/serde/protobuf streams/serde/registry/protobuf",
		reason: "only Raft messages, client metrics, schemas and the protobuf serdes use protobuf",
	},
	{
		imports: "go.opentelemetry.io/proto/slim",
		onlyIn:  "internal/proto/otlp",
		reason:  "proto/otlp limits the memory that decoding the metrics of a client takes",
	},
	{
		imports: "github.com/twmb/avro",
		onlyIn: "iceberg internal/client/recordjson/csvrows internal/connector/postgres internal/schemaformat " +
			"streams/serde/registry/avro",
		reason: "applications without Avro must not link it",
	},
	{
		imports: "github.com/santhosh-tekuri/jsonschema",
		onlyIn:  "streams/serde/registry/jsonschema",
		reason:  "applications without JSON Schema must not link it",
	},
	{
		imports: "github.com/rogpeppe/go-internal",
		onlyIn:  "internal/schemaformat",
		reason:  "the command line and the console show the same diffs of schemas",
	},
	{
		imports: "github.com/dlclark/regexp2",
		onlyIn:  "internal/client/recordjson/jsonvalidate",
		reason:  "its matches can take exponential time, which jsonvalidate limits",
	},
	{
		imports: "github.com/itchyny/gojq",
		onlyIn:  "internal/client/recordjson$",
		reason:  "recordjson restricts the expressions, so that a broker can run them",
	},
	{
		imports: aboveRuntime,
		onlyIn:  "streams$ " + aboveRuntime,
		reason:  "the runtime and the stores handle bytes",
	},
	{
		imports: "github.com/cockroachdb/pebble",
		onlyIn:  "streams/state/disk",
		reason:  "applications without on-disk state must not link Pebble",
	},
	{
		imports: "github.com/dustin/go-humanize",
		onlyIn:  "internal/kit/humanize",
		reason:  "all messages format numbers alike",
	},
	{
		imports: "github.com/klauspost/compress/gzhttp",
		onlyIn:  "internal/node/observe/status",
		reason:  "only the metrics are compressed over HTTP",
	},
	{
		imports: "github.com/golang/snappy github.com/klauspost/compress github.com/pierrec/lz4",
		onlyIn:  "internal/cli/records internal/proto/record internal/store/remote",
		reason:  "proto/record compresses batches, store/remote the chunks of objects, and produce unpacks files",
	},
	{
		imports: "github.com/goccy/go-json",
		onlyIn:  "streams/serde",
		reason:  "it relies on unsafe code, which is worth it only where JSON is most of the work",
	},
	{
		imports: "github.com/DataDog/sketches-go",
		onlyIn:  "examples/traffic",
		reason:  "applications choose their own sketches",
	},
	{
		imports: "github.com/jackc",
		onlyIn:  "bench/distance bench/postgres internal/connector/postgres",
		reason:  "only the connectors talk to PostgreSQL",
	},
	{
		imports: "github.com/apache github.com/RoaringBitmap/roaring github.com/hashicorp/golang-lru",
		onlyIn:  "iceberg",
		reason:  "Iceberg and the libraries that it needs would double the broker's size",
	},
	{
		imports: "go.yaml.in/yaml",
		onlyIn:  "internal/client/apply",
		reason:  "only the files of moldau apply are YAML",
	},
	{
		imports: "github.com/spf13/cobra github.com/spf13/pflag",
		onlyIn:  "internal/cli",
		reason:  "only the CLI parses command lines",
	},
	{
		imports: "github.com/KimMachineGun/automemlimit",
		onlyIn:  "internal/cli/serve",
		reason:  "only the program may set a limit for its process",
	},
	{
		imports: "golang.org/x/sys",
		onlyIn:  clients + " internal/kit/env internal/node/listener/server",
		reason:  "the broker makes system calls through kit/env, except for sendfile",
	},
	{
		imports: "github.com/cockroachdb/datadriven go.uber.org/goleak pgregory.net/rapid",
		onlyIn:  "streams/state/enginetest",
		reason:  "these libraries are for tests",
	},
	{
		imports: "github.com/coreos/go-oidc",
		onlyIn:  "internal/web/console",
		reason:  "only the console logs people in at an identity provider; the broker validates tokens as Kafka does",
	},
	{
		imports: "github.com/go-jose/go-jose github.com/pavlo-v-chernykh/keystore-go github.com/xdg-go/scram " +
			"github.com/youmark/pkcs8 golang.org/x/oauth2 software.sslmate.com/src/go-pkcs12",
		onlyIn: "bench internal streams",
		reason: "we write no cryptography",
	},
	{
		imports: "github.com/HdrHistogram/hdrhistogram-go github.com/d2lang/dagro github.com/go-analyze/charts " +
			"github.com/twmb/murmur3 golang.org/x/sync golang.org/x/term golang.org/x/text golang.org/x/time",
		onlyIn: anywhere,
		reason: "these libraries are small and have no side effects",
	},
}

// nodeFolders lists the folders of internal/node. Each may import only those before it.
var nodeFolders = []string{
	"peer", "listener", "control", "replication", "read", "tier", "coordinator", "share", "mirror", "registry",
	"observe", "api", "broker",
}

// nodeRank returns the index in nodeFolders of the folder that contains dir, or -1.
func nodeRank(dir string) int {
	return slices.IndexFunc(nodeFolders, func(folder string) bool { return includes("internal/node/"+folder, dir) })
}

// matchLength returns the length of the longest path in list that includes name, or -1.
func matchLength(list, name string) int {
	longest := -1
	for path := range strings.FieldsSeq(list) {
		isBelow := path == anywhere || strings.HasPrefix(name, path+"/")
		if isBelow || name == strings.TrimSuffix(path, "$") {
			longest = max(longest, len(path))
		}
	}
	return longest
}

func includes(list, name string) bool { return matchLength(list, name) >= 0 }

// bestRule returns the rule whose list has the longest path that includes name, or nil.
func bestRule(name string, list func(*importRule) string) *importRule {
	var best *importRule
	longest := -1
	for i := range importRules {
		rule := &importRules[i]
		length := matchLength(list(rule), name)
		if length > longest {
			best, longest = rule, length
		}
	}
	return best
}

// checkImport returns an error if a file in dir may not import the package.
func checkImport(dir string, isTest bool, imported string) error {
	layer := bestRule(dir, func(r *importRule) string { return r.layer })
	if layer == nil {
		return fmt.Errorf("%s belongs to no layer; add one to importRules", dir)
	}
	isOwn := includes(module, imported)
	if isOwn {
		imported = strings.TrimPrefix(strings.Replace(imported, module, ".", 1), "./")
		isAllowed := includes(layer.layer+" "+layer.mayImport, imported)
		isAllowedInTest := isTest && includes(layer.testsMayImport+" "+testKit, imported)
		if !isAllowed && !isAllowedInTest {
			return fmt.Errorf("must not import %s: %s", imported, layer.reason)
		}
	}
	if includes("internal/node", dir) && !isTest && nodeRank(imported) > nodeRank(dir) {
		return fmt.Errorf("must not import %s: it does not come earlier in nodeFolders", imported)
	}
	if includes("test", dir) {
		return nil
	}
	restriction := bestRule(imported, func(r *importRule) string { return r.imports })
	host, _, _ := strings.Cut(imported, "/")
	isLibrary := !isOwn && strings.Contains(host, ".")
	switch {
	case restriction == nil && isLibrary:
		return fmt.Errorf("%s is a new dependency; add it to importRules and to dependencies.md", imported)
	case restriction == nil || isTest:
		return nil
	}
	isOutside := restriction.onlyIn != "" && !includes(restriction.onlyIn, dir)
	if isOutside || includes(restriction.notIn, dir) {
		return fmt.Errorf("must not import %s: %s", imported, restriction.reason)
	}
	return nil
}

func TestImports(t *testing.T) {
	t.Parallel()
	for _, s := range sources(t) {
		for _, spec := range s.file.Imports {
			if err := checkImport(s.dir, s.test, unquote(spec.Path)); err != nil {
				t.Errorf("%s:%d: %v", s.path, s.line(spec.Pos()), err)
			}
		}
	}
}

func TestEveryLayerExists(t *testing.T) {
	t.Parallel()
	for _, rule := range importRules {
		isInLayer := func(s *source) bool { return includes(rule.layer, s.dir) }
		if rule.layer != "" && !slices.ContainsFunc(sources(t), isInLayer) {
			t.Errorf("the layer %s has no files; remove it from importRules", rule.layer)
		}
	}
}

func TestCheckImport(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		dir      string
		isTest   bool
		imported string
		allowed  bool
	}{
		{"internal/core/group", false, module, true},
		{"internal/core/group", false, module + "/internal/store/commitlog", false},
		{"internal/core/group", false, module + "/internal/kit/env", false},
		{"internal/core/group", true, module + "/internal/kit/env", true},
		{"internal/core/group", false, "sync/atomic", false},
		{"internal/core/group", false, "net", false},
		{"internal/core/group", false, "net/netip", true},
		{"internal/node/listener/server", false, module + "/internal/core/metadata", false},
		{"internal/node/control/cluster", false, module + "/internal/node/api", false},
		{"internal/node/api", false, "github.com/twmb/franz-go/pkg/kmsg", true},
		{"internal/node/api", false, "github.com/twmb/franz-go/pkg/kgo", false},
		{"internal/node/api", true, "github.com/twmb/franz-go/pkg/kgo", true},
		{"internal/node/api", true, "example.com/library", false},
		{"internal/node/broker", true, module + "/internal/testkit/poll", true},
		{"internal/node/broker", false, module + "/internal/testkit/poll", false},
		{".", false, module + "/internal/kit/must", false},
		{"internal/node/tier", false, module + "/internal/node/peer", true},
		{"internal/node/peer", false, module + "/internal/node/tier", false},
		{"internal/cli/command", false, module + "/internal/node/broker", false},
		{"internal/cli/connector", false, module + "/internal/cli/serve", false},
		{"iceberg/cmd/moldau-iceberg", false, module + "/internal/cli", false},
		{"internal/client/queue", false, module + "/internal/web/console", false},
		{"internal/connector", false, module + "/internal/cli/command", false},
		{"internal/new", false, "fmt", false},
	} {
		err := checkImport(c.dir, c.isTest, c.imported)
		if (err == nil) != c.allowed {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
