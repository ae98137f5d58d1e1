package admin

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

func TestDiagnose(t *testing.T) {
	for _, tc := range []struct {
		name                       string
		leader                     int32
		isr, offline, down, adding []int32
		condition, cause           string
	}{
		{name: "healthy", leader: 1, isr: []int32{1, 2, 3}},
		{name: "reassignment", leader: 1, isr: []int32{1, 2}, adding: []int32{3}},
		{
			name:      "lagging",
			leader:    1,
			isr:       []int32{1, 2},
			condition: UnderReplicated,
			cause:     "broker 3 is behind the leader",
		},
		{
			name:      "failed disk and dead broker",
			leader:    1,
			isr:       []int32{1},
			offline:   []int32{2, 3},
			down:      []int32{3},
			condition: UnderMinISR,
			cause:     "the replica on broker 2 is offline (failed disk, corrupt log or unregistered broker); broker 3 is down",
		},
		{
			name:      "only a stale replica is left",
			leader:    -1,
			down:      []int32{1, 2},
			condition: Offline,
			cause:     "broker 1 is down; broker 2 is down; broker 3 may lack acknowledged records",
		},
		{
			name:      "the leader has lost its disk",
			leader:    1,
			isr:       []int32{1, 2, 3},
			offline:   []int32{1},
			condition: Offline,
			cause:     "the replica on broker 1 is offline (failed disk, corrupt log or unregistered broker)",
		},
		{
			name:      "no quorum to replace the leader",
			leader:    1,
			isr:       []int32{1, 2, 3},
			down:      []int32{1, 2},
			condition: Offline,
			cause:     "broker 1 is down; broker 2 is down",
		},
		{
			name:      "no quorum to shrink the ISR",
			leader:    3,
			isr:       []int32{1, 2, 3},
			down:      []int32{1, 2},
			condition: UnderMinISR,
			cause:     "broker 1 is down; broker 2 is down",
		},
	} {
		down := map[int32]string{}
		for _, id := range tc.down {
			down[id] = "is down"
		}
		p := kadm.PartitionDetail{
			Leader:          tc.leader,
			Replicas:        []int32{3, 1, 2},
			ISR:             tc.isr,
			OfflineReplicas: tc.offline,
		}
		got, ok := diagnose(p, down, nil, tc.adding, 2)
		if ok != (tc.condition != "") || got.Condition != tc.condition || got.Cause != tc.cause {
			t.Errorf("%s: got %q because %q, want %q because %q",
				tc.name, got.Condition, got.Cause, tc.condition, tc.cause)
		}
	}
}

// partlyReassigned is a topic of which one partition has been given more replicas.
func partlyReassigned() kadm.TopicDetail {
	return kadm.TopicDetail{Topic: "__consumer_offsets", IsInternal: true, Partitions: kadm.PartitionDetails{
		0: {Topic: "__consumer_offsets", Leader: 2, Replicas: []int32{2, 1, 3}, ISR: []int32{1, 2, 3}},
		1: {Topic: "__consumer_offsets", Partition: 1, Leader: 1, Replicas: []int32{1}, ISR: []int32{1}},
	}}
}

func TestTopicCounts(t *testing.T) {
	if got := SummarizeTopic(partlyReassigned(), ReplicaHealth{}).Range(); got != "1-3" {
		t.Errorf("the replication is %s, want 1-3", got)
	}
	var got ProblemCounts
	got.add(partlyReassigned(), ReplicaHealth{down: map[int32]string{1: "is down"}})
	if got != (ProblemCounts{Offline: 1, UnderReplicated: 1}) {
		t.Errorf("got %+v, want one offline and one under-replicated partition", got)
	}
}

func TestCheckUnused(t *testing.T) {
	topics := kadm.TopicDetails{"__consumer_offsets": partlyReassigned()}
	q := Quorum{
		Members: []QuorumMember{{Node: 1, Role: "leader"}, {Node: 4, Role: "voter"}, {Node: 5, Role: "observer"}},
	}
	for broker, want := range map[int32]string{
		1: "broker 1 still has 2 replicas (of __consumer_offsets) and is a voter",
		3: "broker 3 still has 1 replica (of __consumer_offsets)",
		4: "broker 4 still is a voter",
		5: "<nil>",
	} {
		if got := fmt.Sprint(checkUnused(broker, topics, q)); !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestUnreachableIsNotDown(t *testing.T) {
	heard := func(ms int64) Quorum { return Quorum{Members: []QuorumMember{{Node: 3, SilentMs: &ms}}} }
	unreachable := BrokerInfo{ID: 3, Address: "c:1", Unreachable: true}
	for _, tc := range []struct {
		name      string
		broker    BrokerInfo
		quorum    Quorum
		quorumErr error
		down      string
	}{
		{name: "the controller hears it", broker: unreachable, quorum: heard(400)},
		{name: "the quorum may not be described", broker: unreachable, quorumErr: kerr.ClusterAuthorizationFailed},
		{name: "it responds without a quorum", broker: BrokerInfo{ID: 3}, quorumErr: ErrNoQuorum},
		{name: "nobody hears it", broker: unreachable, quorum: heard(1500), down: reasonDown},
		{name: "a new controller has never heard it", broker: unreachable, down: reasonDown},
		{name: "fenced", broker: BrokerInfo{ID: 3, Fenced: true}, quorum: heard(0), down: reasonDown},
		{name: "no quorum", broker: unreachable, quorumErr: ErrNoQuorum, down: reasonUnanswered},
	} {
		topics := kadm.TopicDetails{"t": {Partitions: kadm.PartitionDetails{0: {Leader: 3}}}}
		s := survey{
			meta:      kadm.Metadata{Topics: topics},
			brokers:   []surveyedBroker{{BrokerInfo: tc.broker, err: io.EOF}},
			quorumErr: tc.quorumErr,
		}
		s.down = findDown(s.brokers, tc.quorum, tc.quorumErr)
		if s.down[3] != tc.down {
			t.Errorf("%s: the broker %q, want %q", tc.name, s.down[3], tc.down)
		}
		onlyUnreachable := tc.broker.Unreachable && tc.down == ""
		reported := slices.Contains(s.brokerProblems(), "1 partition has a leader that this client cannot reach")
		if reported != onlyUnreachable {
			t.Errorf("%s: the problems are %q", tc.name, s.brokerProblems())
		}
		if err := checkMovable(&s, []int32{3}); onlyUnreachable && err == nil {
			t.Errorf("%s: the broker can be drained as if it were down", tc.name)
		}
	}
}

func TestOneCommandAddsReplicasToTheNamedTopics(t *testing.T) {
	s := survey{brokers: make([]surveyedBroker, 3), meta: kadm.Metadata{Topics: kadm.TopicDetails{}}}
	for name := range strings.FieldsSeq("a b c d e f") {
		partitions := kadm.PartitionDetails{0: {Replicas: []int32{1}}}
		s.meta.Topics[name] = kadm.TopicDetail{Topic: name, Partitions: partitions}
	}
	if got := fmt.Sprint(s.singleReplicaWarnings()); !strings.Contains(got, "topic alter a b c d e --replication") {
		t.Errorf("the warnings are %s", got)
	}
}
