package archives

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const factsFile = "facts.json"

// facts is what the build that made an archive has reported about it. The test checks only the names
// that an archive has, so later archives may have more.
type facts struct {
	Records  map[string][]string // by topic
	Offsets  map[string][]string // by group
	Commands map[string]any      // the JSON that each has printed, without volatileKeys
	Configs  []string            // those that were set at run time
	Deleted  []string            // the records of the topic scratch
	Token    struct{ ID, HMAC string }
	Snapshot string // the time of the standby's snapshot
	Database string // the system ID of the source's PostgreSQL

	PowerLoss *powerLossFacts // nil if the release has no journal
}

// has reports whether the release that made the archive has written a topic.
func (f facts) has(topic string) bool { return f.Records[topic] != nil }

// volatileKeys are parts of the keys whose values change with a restart, a restore or a new default.
var volatileKeys = []string{"size", "bytes", "epoch", "internal", "configs"}

// records returns the last record of each key, unless that is a tombstone. Compaction does not change the result.
func (n node) records(topic string) []string {
	n.t.Helper()
	last := map[string]string{}
	for line := range strings.Lines(n.run("consume --until end "+topic, "-f", `%k{quote}\t%V\t%p %o %T %v{quote} %h\n`)) {
		fields := strings.SplitN(strings.TrimSpace(line), "\t", 3)
		key, isTombstone := fields[0], fields[1] == "-1"
		last[key] = key + " " + fields[2]
		if isTombstone {
			delete(last, key)
		}
	}
	return slices.Sorted(maps.Values(last))
}

func (n node) offsets(group string) (all []string) {
	n.t.Helper()
	offsets, err := kadm.NewClient(n.client()).FetchOffsets(n.t.Context(), group)
	n.check(err)
	for _, o := range offsets.Sorted() {
		n.check(o.Err)
		all = append(all, fmt.Sprintf("%s-%d %d %q", o.Topic, o.Partition, o.At, o.Metadata))
	}
	return all
}

func (n node) configs() (all []string) {
	n.t.Helper()
	admin := kadm.NewClient(n.client())
	ofTopics, err := admin.DescribeTopicConfigs(n.t.Context(), "orders", "ledger", "customers", "events")
	n.check(err)
	ofBrokers, err := admin.DescribeBrokerConfigs(n.t.Context())
	n.check(err)
	for _, resource := range slices.Concat(ofTopics, ofBrokers) {
		n.check(resource.Err)
		for _, c := range resource.Configs {
			if c.Source == kmsg.ConfigSourceDynamicTopicConfig || c.Source == kmsg.ConfigSourceDynamicDefaultBrokerConfig {
				all = append(all, fmt.Sprintf("%s %s=%s", resource.Name, c.Key, c.MaybeValue()))
			}
		}
	}
	return all
}

func (n node) printed(line string) (value any) {
	n.t.Helper()
	n.check(json.Unmarshal([]byte(n.run(line+" -o json")), &value))
	return value
}

// snapshot returns the time of the snapshot to which the mirror can fail over.
func (n node) snapshot() string {
	n.t.Helper()
	status, err := n.try("", "mirror status prod -o json") // it fails while the source is down
	_, rest, found := strings.Cut(status, `"takenAt": "`)
	if !found {
		n.t.Fatalf("the mirror has no snapshot: %v\n%s", err, status)
	}
	text, _, _ := strings.Cut(rest, `"`)
	at, err := time.Parse(time.RFC3339, text)
	n.check(err)
	return at.UTC().Format(time.RFC3339Nano)
}

func dropVolatileKeys(value any) {
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			dropVolatileKeys(element)
		}
	case map[string]any:
		for key, element := range value {
			dropVolatileKeys(element)
			if slices.ContainsFunc(volatileKeys, func(part string) bool { return strings.Contains(strings.ToLower(key), part) }) {
				delete(value, key)
			}
		}
	}
}

// compareJSON reports each difference, except that objects may have gained keys.
func (s site) compareJSON(path string, got, want any) {
	s.t.Helper()
	gotObject, _ := got.(map[string]any)
	gotList, _ := got.([]any)
	if object, ok := want.(map[string]any); ok && gotObject != nil {
		for key := range object {
			s.compareJSON(path+"/"+key, gotObject[key], object[key])
		}
	} else if list, ok := want.([]any); ok && len(list) == len(gotList) {
		for i := range list {
			s.compareJSON(fmt.Sprint(path, "/", i), gotList[i], list[i])
		}
	} else {
		s.compare(path, got, want)
	}
}

func (s site) compare(what string, got, want any) {
	s.t.Helper()
	if !reflect.DeepEqual(got, want) {
		s.t.Errorf("%s:\n got %q\nwant %q", what, fmt.Sprint(got), fmt.Sprint(want))
	}
}
