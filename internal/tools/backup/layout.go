package backup

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/formation"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Layout describes the cluster that a backup is restored into, and the node that one restore
// creates. All nodes need the same Brokers and Controller: each computes the same assignment from
// them and copies only its own replicas.
type Layout struct {
	// Brokers are the node IDs of the brokers. The default is those of the backup.
	Brokers []int32
	// Controller is the node that gets the metadata and is the first voter. The others fetch the
	// metadata from it. It need not be a broker. The default is the lowest of Brokers.
	Controller *int32
	// Node is the node to restore. It may be omitted if there is only one.
	Node *int32
}

// Plan is a valid Layout for a backup, with the defaults filled in.
type Plan struct {
	Brokers          []int32 // ascending
	Controller, Node int32
	original         []int32                        // the brokers of the backup, ascending
	missing          map[moldau.TopicPartition]bool // the partitions whose logs the backup lacks
}

// Plan validates l and applies its defaults.
func (m *Manifest) Plan(l Layout) (Plan, error) {
	p := Plan{Brokers: slices.Sorted(slices.Values(l.Brokers)), original: m.Brokers}
	p.missing = make(map[moldau.TopicPartition]bool)
	for _, l := range m.Missing {
		p.missing[moldau.TopicPartition{Topic: l.Topic, Partition: l.Partition}] = true
	}
	if len(p.Brokers) == 0 {
		p.Brokers = p.original
	}
	p.Controller = p.Brokers[0]
	if l.Controller != nil {
		p.Controller = *l.Controller
	}
	p.Node = p.Controller
	if l.Node != nil {
		p.Node = *l.Node
	}
	switch nodes := p.Nodes(); {
	case nodes[0] < 0 || len(slices.Compact(slices.Clone(p.Brokers))) < len(p.Brokers):
		return p, fmt.Errorf("node IDs must be distinct and not negative, but are %v", nodes)
	case l.Node == nil && len(nodes) > 1:
		return p, fmt.Errorf("the restored cluster has the nodes %v; "+
			"restore each of them with --node-id, or choose other brokers with --brokers", nodes)
	case !slices.Contains(nodes, p.Node):
		return p, fmt.Errorf("node %d is not one of the restored cluster's nodes %v; list all brokers with --brokers",
			p.Node, nodes)
	}
	return p, nil
}

// Nodes returns the IDs of all nodes that must be restored, in ascending order.
func (p Plan) Nodes() []int32 {
	if slices.Contains(p.Brokers, p.Controller) {
		return p.Brokers
	}
	return slices.Sorted(slices.Values(append([]int32{p.Controller}, p.Brokers...)))
}

// founder returns the first voter of the restored cluster. Its directory ID depends on the backup
// and the layout, so nodes that were restored with different ones reject each other. Together they
// would have partitions from different points in time.
func (p Plan) founder(m *Manifest) formation.Replica {
	sum := sha256.Sum256(fmt.Append(nil, m.ClusterID, " ", m.ID, " ", m.Metadata.SHA256, p.Brokers, p.Controller))
	return formation.Replica{
		ID:        ident.BrokerID(p.Controller),
		Directory: ident.DirectoryID(sum[:len(ident.DirectoryID{})]),
	}
}

// assign returns the replicas of r, which is the nth partition of the backup.
//
// With as many brokers as before, each takes the place of the broker with the same rank, which
// keeps a placement across racks. Otherwise the partitions are assigned round-robin, with their
// replication factor or as many replicas as there are brokers.
func (p Plan) assign(r *staterecord.Partition, n int) []ident.BrokerID {
	before := r.Replicas
	if len(r.Original) > 0 { // a reassignment was running
		before = r.Original
	}
	isUnregistered := func(id ident.BrokerID) bool { return !slices.Contains(p.original, int32(id)) }
	keepsRanks := len(p.Brokers) == len(p.original) && !slices.ContainsFunc(before, isUnregistered)
	replicas := make([]ident.BrokerID, min(len(before), len(p.Brokers)))
	for i := range replicas {
		rank := (n + i) % len(p.Brokers)
		if keepsRanks {
			rank = slices.Index(p.original, int32(before[i]))
		}
		replicas[i] = ident.BrokerID(p.Brokers[rank])
	}
	return replicas
}

// rewrite returns the backup's metadata for a new run, and the partitions that p.Node hosts. It
// drops the broker registrations, delegation tokens and throttles of reassignments, assigns the
// replicas, and advances leader epochs, producer IDs and schema IDs past those that the original
// may have used since. s says by how much the leader epochs and the producer IDs advance. A
// partition whose log the backup lacks is left with one replica.
func (p Plan) rewrite(
	recs []staterecord.Record, s skip,
) (kept []staterecord.Record, hosted map[moldau.TopicPartition]bool) {
	// No broker owns this record, which only sets the next producer ID.
	ids := &staterecord.ProducerIDs{Broker: ident.NoBroker, Epoch: -1, Next: s.producerIDs}
	names := make(map[ident.TopicID]string)
	partitions := 0 // assigned so far
	hosted = make(map[moldau.TopicPartition]bool)
	for _, rec := range recs {
		switch rec := rec.(type) {
		case *staterecord.RegisterBroker:
			continue // the first start registers the broker
		case *staterecord.DelegationToken:
			continue // it may have been revoked since
		case *staterecord.Config:
			if listsThrottledReplicas(rec) {
				continue
			}
		case *staterecord.Topic:
			names[rec.ID] = rec.Name
		case *staterecord.Partition:
			tp := moldau.TopicPartition{Topic: names[rec.TopicID], Partition: rec.Partition}
			replicas := p.assign(rec, partitions)
			// A sole replica without files stays offline. Several would replace their missing logs
			// with empty ones, and the partition would silently start again at offset 0.
			if p.missing[tp] {
				replicas = replicas[:1]
			}
			resetPartition(rec, replicas)
			rec.LeaderEpoch += s.leaderEpochs
			partitions++
			hosted[tp] = slices.Contains(replicas, ident.BrokerID(p.Node))
		case *staterecord.ProducerIDs:
			ids.Next += rec.Next
			continue
		}
		kept = append(kept, rec)
	}
	im, _ /* delta */ := metadata.Empty().Apply(0 /* offset */, 0 /* epoch */, recs)
	// Schema IDs are those of the built-in schema registry.
	return append(kept, ids, im.SkipLostSchemaIDs()), hosted
}

// listsThrottledReplicas reports whether c throttles the replicas of a reassignment. A restore ends
// all reassignments, so the throttle would stay and slow down the recovery of these replicas. A
// reassignment lists its replicas, so "*" is the operator's own setting.
func listsThrottledReplicas(c *staterecord.Config) bool {
	return strings.HasSuffix(c.Name, ".replication.throttled.replicas") && c.Value != nil && *c.Value != "*"
}

// resetPartition gives r the state that it would have after all its replicas had lost power. A
// broker that is elected from LastKnownELR, or that starts as the only replica, cannot assume that
// its log is complete. It reports a possible loss to the transaction coordinators, which fence the
// producers that have continued after the backup (docs/internals/coordinators.md).
func resetPartition(r *staterecord.Partition, replicas []ident.BrokerID) {
	*r = staterecord.Partition{
		TopicID:        r.TopicID,
		Partition:      r.Partition,
		Replicas:       replicas,
		Leader:         ident.NoBroker,
		LastKnownELR:   replicas, // last known eligible leader replicas (KIP-966)
		LeaderEpoch:    r.LeaderEpoch,
		PartitionEpoch: r.PartitionEpoch,
	}
	if len(replicas) == 1 { // it leads without an election
		r.Leader = replicas[0]
		r.ISR = replicas
		r.LastKnownELR = nil
	}
}
