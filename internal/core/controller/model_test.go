package controller

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"pgregory.net/rapid"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// TestRandomFailures runs random failures and operations against one partition, with a model of the
// replicas' logs. Besides the invariants of partitionChange, it checks that
//
//   - committed records are lost only in an election that is marked as recovering,
//   - such an election takes a log that no running replica extends, and
//   - the partition has a leader again once all brokers are back.
func TestRandomFailures(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		m := newClusterModel(t, rt, rapid.IntRange(1, 3).Draw(rt, "min ISR"))
		m.synced = rapid.Bool().Draw(rt, "synced")
		args := []string{minISRKey + "=" + strconv.Itoa(m.minISR)}
		if !m.synced {
			args = append(args, "flush.messages=1000")
		}
		for _, id := range m.drawReplicas() {
			args = append(args, strconv.Itoa(int(id)))
		}
		m.createTopic("t", args)
		for range 100 {
			m.step()
		}
		m.heal()
	})
}

// TestOneBadDisk checks that no committed record is lost, whatever one broker finds on its disk when
// it starts and in whatever order the brokers stop and start. The partition has three replicas and a
// min ISR of two, and no broker stays away for secondOpinionWait.
func TestOneBadDisk(t *testing.T) {
	actions := []string{
		"produce", "produce", "commit", "shrink", "exit", "exit", "shutdown", "restart", "restart",
		"copy disk", "bad disk", "preferred",
		"heartbeat", "heartbeat", "heartbeat", "heartbeat", "heartbeat", "heartbeat", "catch up",
		"catch up", "catch up",
	}
	rapid.Check(t, func(rt *rapid.T) {
		m := newClusterModel(t, rt, 2)
		m.createTopic("t", []string{minISRKey + "=2", "1", "2", "3"})
		m.badDisk = m.drawBroker(3)
		for range 300 {
			m.do(actions[m.rand.IntN(len(actions))], m.drawBroker(3))
		}
		m.heal()
	})
}

const modelBrokers = 4

// clusterModel is a cluster with one partition. A log is a list of the leader epochs of its records.
type clusterModel struct {
	*scriptState
	rt        *rapid.T
	rand      *rand.Rand // unlike rapid's generators, it does not favor the first choices
	logs      [modelBrokers + 1][]ident.LeaderEpoch
	disks     [modelBrokers + 1]int // the number of each broker's directory
	committed []ident.LeaderEpoch
	minISR    int
	synced    bool

	highWatermarks [modelBrokers + 1]int
	badDisk        ident.BrokerID // the broker whose disk may be rolled back, or 0
	oldLog         []ident.LeaderEpoch
	oldWatermark   int
}

func newClusterModel(t *testing.T, rt *rapid.T, minISR int) *clusterModel {
	m := &clusterModel{scriptState: newScriptState(t), rt: rt, minISR: minISR}
	m.rand = rand.New(rand.NewPCG(rapid.Uint64().Draw(rt, "seed"), 0))
	m.apply(Bootstrap())
	for id := range ident.BrokerID(modelBrokers) {
		m.start(id+1, nil)
	}
	return m
}

func (m *clusterModel) partition() *metadata.Partition { return m.im.Topic("t").Partitions[0] }

func (m *clusterModel) drawReplicas() []int32 {
	var replicas []int32
	for _, n := range m.rand.Perm(modelBrokers)[:1+m.rand.IntN(modelBrokers)] {
		replicas = append(replicas, int32(n+1))
	}
	return replicas
}

func (m *clusterModel) step() {
	actions := []string{
		"produce", "produce", "produce", "shrink", "exit", "shutdown", "wait",
		"restart", "power loss", "new disk", "corrupt", "repair", "reassign", "cancel", "preferred", "min ISR",
		"heartbeat", "heartbeat", "heartbeat", "heartbeat", "heartbeat", "catch up", "catch up", "catch up", "catch up",
	}
	m.do(actions[m.rand.IntN(len(actions))], m.drawBroker(modelBrokers))
}

func (m *clusterModel) drawBroker(count int) ident.BrokerID {
	return ident.BrokerID(1 + m.rand.IntN(count))
}

// do performs one action and checks the outcome.
func (m *clusterModel) do(action string, id ident.BrokerID) {
	before, t := m.partition(), m.im.Topic("t")
	leads := m.im.Leader(before) != ident.NoBroker
	var recs []staterecord.Record
	isUnclean := false
	switch action {
	case "produce":
		if leads {
			m.produce(id)
		}
	case "commit": // the followers fetch the records that the leader has inherited
		if leads {
			m.replicate(m.logs[before.Leader], ident.NoBroker)
		}
	case "wait":
		m.sessions.clock += secondOpinionWait
		for id, s := range m.sessions.brokers { // no session expires
			s.lastContact = m.sessions.clock
			m.sessions.brokers[id] = s
		}
	case "copy disk":
		m.oldLog = m.logs[m.badDisk]
		m.oldWatermark = m.highWatermarks[m.badDisk]
	case "bad disk":
		m.logs[m.badDisk] = m.oldLog
		m.highWatermarks[m.badDisk] = m.oldWatermark
		m.restart(m.badDisk, "restart")
	case "catch up":
		if leads && before.HasReplica(id) && !m.im.Broker(id).Fenced {
			m.logs[id] = slices.Clone(m.logs[before.Leader])
			m.highWatermarks[id] = m.highWatermarks[before.Leader]
			req := proposal(m.im, t, 0, union(before.ISR, []ident.BrokerID{id}))
			_, recs = AlterPartition(m.im, req, m.sessions)
		}
	case "shrink":
		if leads {
			req := proposal(m.im, t, 0, without(before.ISR, []ident.BrokerID{id}))
			_, recs = AlterPartition(m.im, req, m.sessions)
		}
	case "heartbeat", "shutdown":
		req := heartbeatOf(m.im, id)
		req.WantShutdown = action == "shutdown"
		reportLogs(req, m.im, m.report(id))
		_, recs = BrokerHeartbeat(m.im, req, m.sessions, time.Time{})
	case "exit":
		m.sessions.ProcessExited(id, m.im.Broker(id).Incarnation)
		_, recs = FenceExpired(m.im, m.sessions, time.Time{})
	case "restart", "power loss", "new disk":
		m.restart(id, action)
		isUnclean = len(before.ISR) == 0 && len(m.partition().ISR) > 0 && m.partition().Recovering
	case "corrupt":
		_, recs = AssignReplicasToDirs(m.im, assignment(m.im.Broker(id), t, 0, metadata.LostDirectory()))
	case "repair":
		if before.HasReplica(id) && !m.im.ReplicaOnline(before, id) {
			m.logs[id] = nil
			_, recs = AssignReplicasToDirs(m.im, assignment(m.im.Broker(id), t, 0, testDirectory(id, m.disks[id])))
		}
	case "reassign":
		_, recs = AlterPartitionReassignments(m.im, reassignment("t", 0, m.drawReplicas()))
	case "cancel":
		_, recs = AlterPartitionReassignments(m.im, reassignment("t", 0, nil))
	case "preferred":
		recs = ElectPreferred(m.im, m.sessions)
	case "min ISR":
		m.minISR = int(id)
		value := strconv.Itoa(m.minISR)
		_, recs = IncrementalAlterConfigs(m.im,
			&kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
				ResourceType: kmsg.ConfigResourceTypeTopic,
				ResourceName: "t",
				Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: minISRKey, Value: &value}},
			}}}, m.env)
	}
	elections, _ := CountElections(m.im, recs)
	m.im = applyEntry(m.im, roundTrip(m.t, recs))
	if leader := m.partition().Leader; len(recs) > 0 { // a restart has applied its own records
		isElected := leader != ident.NoBroker && len(before.ISR) == 0
		m.require((elections.Unclean+elections.FromELR == 1) == isElected, "the count of elections is wrong")
		m.require(elections.Unclean == 0 || m.partition().Recovering, "an unclean election needs no recovery")
	}
	m.rt.Logf("%s %d: %s", action, id, formatPartition(m.partition()))
	m.checkState(before)
	m.checkLogs(before, isUnclean || elections.Unclean > 0)
}

// produce appends a record. If laggard is a follower in the ISR, the record is not committed.
func (m *clusterModel) produce(laggard ident.BrokerID) {
	p := m.partition()
	m.replicate(append(slices.Clone(m.logs[p.Leader]), p.LeaderEpoch), laggard)
}

// replicate gives log to the members of the ISR but laggard, and commits it if all have it.
func (m *clusterModel) replicate(log []ident.LeaderEpoch, laggard ident.BrokerID) {
	p := m.partition()
	commits := len(p.ISR) >= p.MinISR(m.minISR)
	for _, id := range p.ISR {
		if id == laggard && id != p.Leader {
			commits = false
		} else {
			m.logs[id] = log
		}
	}
	if commits {
		m.committed = log
		for _, id := range p.ISR {
			m.highWatermarks[id] = len(log)
		}
	}
}

func (m *clusterModel) restart(id ident.BrokerID, kind string) {
	flags := []string{"fenced"}
	switch {
	case kind == "new disk":
		m.disks[id]++
		m.logs[id] = nil
	case kind == "power loss" && !m.synced:
		m.logs[id] = m.logs[id][:m.rand.IntN(len(m.logs[id])+1)]
	}
	if kind != "restart" {
		flags = append(flags, "unclean")
	}
	m.start(id, append(flags, "dirs="+strconv.Itoa(m.disks[id])))
}

func (m *clusterModel) report(id ident.BrokerID) LogReport {
	log := m.logs[id]
	m.highWatermarks[id] = min(m.highWatermarks[id], len(log))
	return ReportLog(modelLog(log), moldau.Offset(m.highWatermarks[id]), false)
}

// modelLog implements ReportedLog.
type modelLog []ident.LeaderEpoch

func (l modelLog) End() moldau.Offset { return moldau.Offset(len(l)) }

func (l modelLog) EpochAt(o moldau.Offset) ident.LeaderEpoch {
	if o < 0 {
		return ident.NoEpoch
	}
	return l[o]
}

func (l modelLog) EpochEnd(e ident.LeaderEpoch) (ident.LeaderEpoch, moldau.Offset) {
	end, _ := slices.BinarySearch(l, e+1)
	return l.EpochAt(moldau.Offset(end - 1)), moldau.Offset(end)
}

func hasPrefix(log, prefix []ident.LeaderEpoch) bool {
	return len(log) >= len(prefix) && slices.Equal(log[:len(prefix)], prefix)
}

func (m *clusterModel) require(ok bool, what string) {
	if !ok {
		m.rt.Fatalf("%s: %s", what, formatPartition(m.partition()))
	}
}

func (m *clusterModel) checkState(before *metadata.Partition) {
	p := m.partition()
	extra := p.ReassignmentAndELR()
	m.require(p == before || p.PartitionEpoch > before.PartitionEpoch, "the partition epoch did not rise")
	m.require(p.LeaderEpoch > before.LeaderEpoch || (p.LeaderEpoch == before.LeaderEpoch &&
		p.Leader == before.Leader), "the leader epoch did not rise")
	m.require(slices.Contains(p.ISR, p.Leader) || (p.Leader == ident.NoBroker &&
		len(p.ISR) == 0), "the leader is not in the ISR")
	m.require(len(intersect(p.ISR, union(extra.ELR, extra.LastKnownELR))) == 0, "the ISR and an ELR overlap")
	m.require(len(without(slices.Concat(p.ISR, extra.ELR, extra.LastKnownELR, extra.Original), p.Replicas)) == 0,
		"a member is not a replica")
	m.require(len(extra.ELR) == 0 || len(p.ISR) < p.MinISR(m.minISR), "the ELR is not empty at the min ISR")
	m.require(len(p.Directories) == len(p.Replicas), "a replica has no directory")
	m.require((m.im.LeaderlessCount() == 1) == (p.Leader == ident.NoBroker), "the leaderless count is wrong")
	for _, id := range p.ISR {
		m.require(len(p.Replicas) == 1 || (m.im.Broker(id).Active() &&
			m.im.ReplicaOnline(p, id)), "an ISR member is unavailable")
	}
	batch := newChangeBatch(m.im, nil)
	batch.reconcile()
	m.require(len(batch.recs) == 0, "a change was left undone")
	restored := applyEntry(metadata.Empty(), roundTrip(m.t, slices.Collect(m.im.Records())))
	m.require(reflect.DeepEqual(restored.Topic("t"), m.im.Topic("t")), "a snapshot changes the partition")
}

func (m *clusterModel) checkLogs(before *metadata.Partition, isUnclean bool) {
	p := m.partition()
	switch {
	case isUnclean:
		m.require(m.badDisk == 0, "one bad disk has caused an unclean election")
		elected := m.logs[p.Leader]
		for _, id := range p.Replicas {
			running := m.im.Broker(id).Active() && m.im.ReplicaOnline(p, id)
			extends := len(m.logs[id]) > len(elected) && hasPrefix(m.logs[id], elected)
			m.require(!running || !extends, "a shorter log was elected")
		}
		m.committed = nil
	case len(p.Replicas) == 1 && p.Leader != ident.NoBroker && len(m.logs[p.Leader]) < len(m.committed) &&
		len(before.Replicas) == 1:
		m.committed = nil // the only copy has lost records
	}
	for _, id := range p.ISR {
		m.require(hasPrefix(m.logs[id], m.committed), "an ISR member lacks committed records")
	}
	for _, id := range p.ReassignmentAndELR().ELR {
		m.require(id == m.badDisk || hasPrefix(m.logs[id], m.committed), "an ELR member lacks committed records")
	}
	for id := range ident.BrokerID(len(m.logs)) {
		if !p.HasReplica(id) {
			m.logs[id] = nil
		}
	}
}

// heal restarts and repairs all brokers.
func (m *clusterModel) heal() {
	for _, action := range []string{"restart", "repair", "heartbeat", "heartbeat"} {
		for id := range ident.BrokerID(modelBrokers) {
			m.do(action, id+1)
		}
	}
	m.require(m.im.Leader(m.partition()) != ident.NoBroker, "there is no leader although all brokers run")
}

// roundTrip returns recs as another node would decode them.
func roundTrip(t testing.TB, recs []staterecord.Record) (decoded []staterecord.Record) {
	for _, r := range recs {
		d, err := staterecord.Decode(staterecord.Append(nil, r))
		if err != nil {
			t.Fatal(err)
		}
		decoded = append(decoded, d)
	}
	return decoded
}
