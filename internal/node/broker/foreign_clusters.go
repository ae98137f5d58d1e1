package broker

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/moldau/moldau/internal/core/formation"
	"github.com/moldau/moldau/internal/node/peer"
)

const (
	// foreignClustersMax limits the clusters that are remembered, because any client can name one.
	foreignClustersMax = 16
	// foreignWarningTime is how long /healthz mentions another cluster after the last contact.
	foreignWarningTime = 5 * time.Minute
	// supersededWarningTime is the same for a superseded node, which usually rejoins at once. A
	// node is superseded if an operator has recovered the quorum without it, after the loss of its
	// majority.
	supersededWarningTime = 15 * time.Second

	foreignRemedy = "if one of the two nodes has started with an empty disk, " +
		"it has founded a cluster of its own: stop it, " +
		"move its log directories away, and start it with its node.id and --join; otherwise correct the addresses"
)

// foreignClusters remembers the other clusters whose nodes have exchanged a Hello with this node.
// The usual cause is a node that has lost its disk and whose configuration names no other node. It
// founds a new cluster and has no other way to learn of the mistake. Hello is the request with
// which a node states its identity on a new connection.
type foreignClusters struct {
	mu struct {
		sync.Mutex
		contacts map[string]foreignContact // by the cluster's name
	}
}

// foreignContact is the last contact with another cluster.
type foreignContact struct {
	warnUntil time.Time // when the warning about it ends
	remedy    string    // the advice in that warning
}

// meetForeignNode handles a contact with a node of another cluster, which is authorized to act as a
// node. It stops this node if the metadata quorum has been recovered without it.
func (b *Broker) meetForeignNode(address string, other peer.Identity) {
	if err := b.formation.ObserveNode(other); err != nil {
		b.fail(err)
		return
	}
	// A superseded node gets here only while it starts. It is about to rejoin, and needs no
	// warning.
	if !other.Supersedes(b.identity()) {
		b.reportForeignNode(address, other)
	}
}

// reportForeignNode records a contact with a node of another cluster, and logs the first one with
// each cluster.
func (b *Broker) reportForeignNode(address string, other peer.Identity) {
	self := b.identity()
	now := b.env.Clock.Now()
	warningTime := foreignWarningTime
	if self.Supersedes(other) {
		warningTime = supersededWarningTime
	}
	// ForeignRemedy has its own advice for nodes that a recovery has separated, and otherwise
	// returns foreignRemedy.
	contact := foreignContact{
		warnUntil: now.Add(warningTime),
		remedy:    formation.ForeignRemedy(self, other, foreignRemedy),
	}
	// Cluster names the other node's cluster in a way that distinguishes it from this node's.
	if b.foreign.record(other.Cluster(self), contact, now) {
		b.logger.Error("this node is in contact with a node of another cluster; "+contact.remedy,
			"cluster_id", self.ClusterID, "other_cluster_id", other.ClusterID,
			"other_node_id", other.NodeID, "other_address", address)
	}
}

// record notes a contact with a cluster and reports whether it is the first.
func (f *foreignClusters) record(cluster string, contact foreignContact, now time.Time) (first bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.contacts == nil {
		f.mu.contacts = make(map[string]foreignContact)
	}
	_, known := f.mu.contacts[cluster]
	if !known && len(f.mu.contacts) == foreignClustersMax {
		// The clusters whose warnings have ended make room.
		maps.DeleteFunc(f.mu.contacts, func(_ string, c foreignContact) bool { return !now.Before(c.warnUntil) })
		if len(f.mu.contacts) == foreignClustersMax {
			return false
		}
	}
	f.mu.contacts[cluster] = contact
	return !known
}

// foreignWarnings returns a line for /healthz about each cluster with a recent contact.
func (b *Broker) foreignWarnings() (all []string) {
	f := &b.foreign
	now := b.env.Clock.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, cluster := range slices.Sorted(maps.Keys(f.mu.contacts)) {
		if contact := f.mu.contacts[cluster]; now.Before(contact.warnUntil) {
			all = append(all, fmt.Sprintf("this node is in contact with a node of another cluster, %s; %s",
				printable(cluster), contact.remedy))
		}
	}
	return all
}

// printable replaces the characters with which a client could control the operator's terminal.
func printable(s string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return '?'
	}, s)
}
