package controller

import (
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/testkit/golden"
)

// TestScripts runs the data-driven tests in testdata; -rewrite updates their expected output. A
// literal {…} goes on the line after its command. The commands are:
//
//	set KEY=VALUE        set a static broker config
//	Bootstrap            apply the bootstrap records
//	RegisterBroker {…}   register a broker and, without the flag "fenced", unfence it
//	start ID [FLAG…]     (re)start a broker; see scriptState.start
//	heartbeat ID [FLAG…] send a heartbeat; see scriptState.heartbeat
//	exit ID…             report that broker processes have ended, and fence them
//	isr TOPIC N ID…      propose an ISR as the leader of partition N
//	assign ID TOPIC N D  assign a replica to "lost" or to the broker's directory number D
//	topic NAME ID… [K=V…] create a topic with one partition on the given brokers
//	reassign TOPIC N ID… reassign a partition, or cancel that if no broker is given
//	Maintain, ElectPreferred, AutoTopic NAME
//	record TYPE {…}      apply a record directly
//	steps ID             print the broker's steps for the last records
//	partitions TOPIC     print a topic's partitions
//	NAME [vN] {…}        run a request and apply its records
//
// The commands in lower case, Maintain and ElectPreferred print the partitions that they change.
// A request prints its response, one element per line, and then each record prefixed with "+". For
// CreateTopics, only non-default configs and the total number of configs are printed.
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		if strings.HasSuffix(path, "encodings.txt") { // belongs to TestEncodings
			return
		}
		if filepath.ToSlash(path) == golden.File {
			return
		}
		s := newScriptState(t)
		datadriven.RunTest(t, path, func(_ *testing.T, d *datadriven.TestData) string {
			words := []string{d.Cmd}
			for _, arg := range d.CmdArgs {
				words = append(words, arg.String())
			}
			return s.run(strings.TrimSpace(strings.Join(append(words, d.Input), " ")))
		})
	})
}

// scriptState is the cluster that a script operates on.
type scriptState struct {
	t        *testing.T
	im       *metadata.Image
	delta    *metadata.Delta
	env      Env
	static   map[string]string
	topics   int
	sessions *Sessions
	starts   int
}

func newScriptState(t *testing.T) *scriptState {
	s := &scriptState{
		t:        t,
		im:       metadata.Empty(),
		sessions: NewSessions(sessionTimeout, time.Time{}),
		static:   map[string]string{"node.id": "1", "broker.id": "1"},
	}
	s.resolve()
	return s
}

func (s *scriptState) resolve() {
	broker, err := config.ResolveBroker(s.static)
	if err != nil {
		s.t.Fatal(err)
	}
	s.env = Env{
		ClusterID: "cluster",
		Config:    &broker,
		Static:    s.static,
		Sessions:  s.sessions,
		NewTopicID: func() ident.TopicID {
			s.topics++
			return ident.TopicID{15: byte(s.topics)}
		},
	}
}

// apply applies recs to the Image and returns them formatted.
func (s *scriptState) apply(recs []staterecord.Record) string {
	if len(recs) == 0 {
		return ""
	}
	s.im, s.delta = s.im.Apply(s.im.Offset()+1, 1, recs)
	var out strings.Builder
	for i, r := range recs {
		if i == 12 && len(recs) > 15 {
			fmt.Fprintf(&out, "+ %d more\n", len(recs)-i)
			break
		}
		fmt.Fprintf(&out, "+ %s %s\n", reflect.TypeOf(r).Elem().Name(), formatLiteral(reflect.ValueOf(r)))
	}
	return out.String()
}

func (s *scriptState) run(command string) string {
	name, args, _ := strings.Cut(command, " ")
	number := func(text string) ident.BrokerID {
		n, err := strconv.Atoi(text)
		if err != nil {
			s.t.Fatalf("%s: %v", command, err)
		}
		return ident.BrokerID(n)
	}
	switch name {
	case "set":
		key, value, _ := strings.Cut(args, "=")
		s.static[key] = value
		s.resolve()
		return ""
	case "Bootstrap":
		return s.apply(Bootstrap())
	case "RegisterBroker":
		return s.register(args)
	case "start", "heartbeat", "exit", "isr", "assign", "topic", "reassign", "Maintain", "ElectPreferred":
		return s.runClusterCommand(name, strings.Fields(strings.ReplaceAll(args, ", ", ",")))
	case "AutoTopic":
		req := kmsg.NewPtrCreateTopicsRequest()
		req.Topics = []kmsg.CreateTopicsRequestTopic{AutoTopic(s.im, args, s.env)}
		resp, recs := CreateTopics(s.im, req, s.env)
		return formatResponse(resp) + s.apply(recs)
	case "record":
		return s.record(args)
	case "steps":
		var out strings.Builder
		for _, step := range s.delta.Steps(number(args)) {
			fmt.Fprintf(&out, "%s %s\n", reflect.TypeOf(step).Name(), formatLiteral(reflect.ValueOf(step)))
		}
		return out.String()
	case "partitions":
		var out strings.Builder
		for i, p := range s.im.Topic(args).Partitions {
			fmt.Fprintf(&out, "%d %s\n", i, formatPartition(p))
		}
		return out.String()
	}
	return s.request(name, args)
}

func (s *scriptState) register(args string) string {
	args, fenced := strings.CutPrefix(args, "fenced ")
	req := kmsg.NewPtrBrokerRegistrationRequest()
	req.ClusterID = "cluster"
	for _, f := range SupportedFeatures() {
		req.Features = append(req.Features, kmsg.BrokerRegistrationRequestFeature{
			Name:                f.Name,
			MinSupportedVersion: f.Min,
			MaxSupportedVersion: f.Max,
		})
	}
	s.parse(args, req)
	if req.LogDirs == nil {
		req.LogDirs = [][16]byte{{0: 0xd1, 15: byte(req.BrokerID)}}
	}
	resp, recs := RegisterBroker(s.im, req, s.sessions, time.Time{}, s.env)
	out := formatResponse(resp) + s.apply(recs)
	if len(recs) > 0 && !fenced {
		s.heartbeat(ident.BrokerID(req.BrokerID), nil)
	}
	return out
}

func (s *scriptState) record(args string) string {
	name, text, _ := strings.Cut(args, " ")
	for _, r := range []staterecord.Record{
		new(staterecord.FenceBroker), staterecord.NewPartitionChange(), new(staterecord.BrokerRegistrationChange),
		new(staterecord.FeatureLevel),
	} {
		if reflect.TypeOf(r).Elem().Name() == name {
			s.parse(text, r)
			return s.apply([]staterecord.Record{r})
		}
	}
	s.t.Fatalf("no record %q", name)
	return ""
}

func (s *scriptState) parse(text string, into any) {
	if err := parseLiteral(text, reflect.ValueOf(into).Elem()); err != nil {
		s.t.Fatalf("%s: %v", text, err)
	}
}

func (s *scriptState) request(name, args string) string {
	var req kmsg.Request
	for key := range int16(100) {
		if kmsg.NameForKey(key) == name {
			req = kmsg.RequestForKey(key)
		}
	}
	if req == nil {
		s.t.Fatalf("no command %q", name)
	}
	req.(interface{ Default() }).Default()
	req.SetVersion(req.MaxVersion())
	if rest, ok := strings.CutPrefix(args, "v"); ok {
		v, body, _ := strings.Cut(rest, " ")
		n, err := strconv.Atoi(v)
		if err != nil {
			s.t.Fatal(err)
		}
		req.SetVersion(int16(n))
		args = body
	}
	s.parse(args, req)
	var resp kmsg.Response
	var recs []staterecord.Record
	before := s.im
	switch req := req.(type) {
	case *kmsg.CreateTopicsRequest:
		resp, recs = CreateTopics(s.im, req, s.env)
	case *kmsg.DeleteTopicsRequest:
		resp, recs = DeleteTopics(s.im, req, s.env)
	case *kmsg.CreatePartitionsRequest:
		resp, recs = CreatePartitions(s.im, req, s.env)
	case *kmsg.ElectLeadersRequest:
		resp, recs = ElectLeaders(s.im, req, s.env)
	case *kmsg.AlterPartitionAssignmentsRequest:
		resp, recs = AlterPartitionReassignments(s.im, req)
	case *kmsg.ListPartitionReassignmentsRequest:
		resp = ListPartitionReassignments(s.im, req)
	case *kmsg.AlterPartitionRequest:
		resp, recs = AlterPartition(s.im, req, s.sessions)
	case *kmsg.AllocateProducerIDsRequest:
		resp, recs = AllocateProducerIDs(s.im, req, 0)
	case *kmsg.UnregisterBrokerRequest:
		resp, recs = UnregisterBroker(s.im, req)
	case *kmsg.UpdateFeaturesRequest:
		resp, recs = UpdateFeatures(s.im, req, nil)
	case *kmsg.IncrementalAlterConfigsRequest:
		resp, recs = IncrementalAlterConfigs(s.im, req, s.env)
	case *kmsg.AlterConfigsRequest:
		resp, recs = AlterConfigs(s.im, req, s.env)
	case *kmsg.DescribeConfigsRequest:
		resp = DescribeConfigs(s.im, req, s.env, map[string]string{"root": "INFO"})
	case *kmsg.ListConfigResourcesRequest:
		resp = ListConfigResources(s.im, req)
	default:
		s.t.Fatalf("no command %q", name)
	}
	must(s.t, before == s.im, "a command changed the image")
	must(s.t, resp.GetVersion() == req.GetVersion(), "the response has another version than the request")
	return formatResponse(resp) + s.apply(recs)
}

func must(t *testing.T, ok bool, msg string) {
	t.Helper()
	if !ok {
		t.Fatal(msg)
	}
}

// formatResponse formats each nonzero scalar field and each list element on its own line.
func formatResponse(resp kmsg.Response) string {
	if c, ok := resp.(*kmsg.CreateTopicsResponse); ok {
		return formatCreateTopicsResponse(c)
	}
	var out strings.Builder
	v := reflect.ValueOf(resp).Elem()
	for i := range v.NumField() {
		f, name := v.Field(i), v.Type().Field(i).Name
		switch {
		case f.IsZero() || name == "Version" || name == "UnknownTags":
		case f.Kind() == reflect.Slice:
			for j := range f.Len() {
				out.WriteString(formatLiteral(f.Index(j)) + "\n")
			}
		default:
			one := reflect.New(reflect.StructOf([]reflect.StructField{v.Type().Field(i)})).Elem()
			one.Field(0).Set(f)
			out.WriteString(formatLiteral(one) + "\n")
		}
	}
	return out.String()
}

func formatCreateTopicsResponse(resp *kmsg.CreateTopicsResponse) string {
	var out strings.Builder
	for _, t := range resp.Topics {
		n := len(t.Configs)
		t.Configs = slices.DeleteFunc(slices.Clone(t.Configs), func(c kmsg.CreateTopicsResponseTopicConfig) bool {
			return c.Source == int8(config.SourceDefault)
		})
		out.WriteString(formatLiteral(reflect.ValueOf(t)))
		if n > 0 {
			fmt.Fprintf(&out, " (%d configs in total)", n)
		}
		out.WriteString("\n")
	}
	return out.String()
}
