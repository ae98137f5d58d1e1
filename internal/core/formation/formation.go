// Package formation decides how a node with an empty disk finds its cluster, and when it becomes a
// voter of the metadata quorum. There is no format step.
//
// An empty node probes its seeds, which are the configured controllers or the addresses of --join,
// and passes the results to [Decide]. If a seed is a member of a cluster, the node adopts that
// cluster. A new cluster is founded only if every initial controller reports that it is empty. The
// controller with the lowest node ID then founds it, with all of them as voters. Two properties
// follow:
//
//   - The first metadata entry already needs a majority of the initial controllers, so no
//     acknowledged write ever depends on one disk.
//   - A cluster that has committed an entry has a majority of members, and these never report that
//     they are empty. A wiped node therefore cannot found a second cluster over it.
//
// A voter is identified by its directory ID, which an empty node stores before it reports it. A node
// whose disk was wiped is thus a new replica with no earlier votes. [NextVoterChange] replaces its
// old entry. See docs/internals/quorum.md.
package formation

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Replica is a replica of the metadata log.
type Replica struct {
	ID        ident.BrokerID    `json:"node_id"`
	Directory ident.DirectoryID `json:"directory_id"`
	Endpoints ident.Endpoints   `json:"endpoints"` // empty on a node that is only a broker
}

// State is a node's relation to a cluster.
type State string

// The states.
const (
	// Empty means that the node has never been a member of a cluster.
	Empty State = "empty"
	// Lost means that the node's log directories belong to a cluster but its metadata log is gone.
	Lost State = "lost"
	// Member means that the node has founded or joined a cluster.
	Member State = "member"
)

// Report is what a node tells a node that probes it.
type Report struct {
	State       State      `json:"state"`
	ClusterID   string     `json:"cluster_id"` // on an empty node, the configured ID, if any
	Self        Replica    `json:"self"`
	Incarnation ident.UUID `json:"incarnation"`
	// Listeners names the advertised broker listeners, starting with the inter-broker listener. It is
	// empty on a dedicated controller.
	Listeners []string `json:"listeners,omitempty"`
	// Level is the highest level of moldau.version that this node and those that it has probed support.
	// The first releases omit it.
	Level int16 `json:"level,omitempty"`

	// Controllers is set by an empty node that has heard from all its seeds. It lists their node
	// IDs in ascending order.
	Controllers []ident.BrokerID `json:"controllers,omitempty"`

	// These fields are set by a member, as far as it knows them.
	Founders []Replica `json:"founders,omitempty"` // the initial voters
	Voters   []Replica `json:"voters,omitempty"`
	Leader   *Replica  `json:"leader,omitempty"`
	Brokers  []Broker  `json:"brokers,omitempty"`
	// Retention has the lines of the brokers' files that keep more than the built-in defaults, by the
	// topic config that inherits them.
	Retention map[string]string `json:"retention,omitempty"`

	// Seats tells a joining node whether a former voter with its ID is expected back (Reserved) or
	// was removed by an operator (Removed).
	Seats    map[ident.BrokerID]Seat `json:"seats,omitempty"`
	Recovery *Recovery               `json:"recovery,omitempty"` // the latest from a lost majority, if any
	// MetadataEnd is the end offset of the node's metadata log, or 0 while that is not open.
	MetadataEnd moldau.Offset `json:"metadata_end,omitempty"`

	// Unreachable is set if the node could not reach the prober at an advertised address.
	Unreachable *AddressError `json:"unreachable,omitempty"`
}

// Identity returns the identity that the reporting node states to other nodes. Founder, the
// directory ID of the first initial voter, tells apart clusters that have the same cluster ID.
// Generation increases with each recovery of the quorum from a lost majority, and Origin is the
// founder before the first one.
func (r *Report) Identity() wire.Identity {
	id := wire.Identity{ClusterID: r.ClusterID, NodeID: r.Self.ID, Incarnation: r.Incarnation}
	if len(r.Founders) > 0 {
		id.Founder = r.Founders[0].Directory
	}
	if r.Recovery != nil {
		id.Generation = r.Recovery.Generation
		id.Origin = r.Recovery.Origin
	}
	id.Joining = r.State == Empty || r.State == Lost
	return id
}

// CommonLevel returns the highest level of moldau.version, up to level, that all nodes in results support.
func CommonLevel(level int16, results []Result) int16 {
	for _, r := range results {
		if r.Report != nil {
			level = min(level, max(r.Report.Level, wire.MoldauVersionFirst))
		}
	}
	return level
}

// IsAlone reports whether the reporting node is the only node of its cluster.
func (r *Report) IsAlone() bool {
	isOnlyVoter := len(r.Voters) == 1 && r.Voters[0].ID == r.Self.ID
	isOtherNode := func(b Broker) bool { return b.ID != r.Self.ID }
	return isOnlyVoter && !slices.ContainsFunc(r.Brokers, isOtherNode)
}

// Broker is a registered broker.
type Broker struct {
	ID        ident.BrokerID  `json:"node_id"`
	Endpoints ident.Endpoints `json:"endpoints"`
	Active    bool            `json:"active"`
}

// AddressError says why a node could not be reached at an address that it advertises.
type AddressError struct {
	Address string `json:"address"`
	Cause   string `json:"cause"`
	// Duplicate is true if another node with the same node ID answers at the address.
	Duplicate bool `json:"duplicate,omitempty"`
	// TimedOut is true if there was no response in time, which may only mean that a node was slow.
	TimedOut bool `json:"timed_out,omitempty"`
}

// Seed is a configured address at which a node looks for its cluster.
type Seed struct {
	ID      ident.BrokerID // ident.NoBroker if the configuration does not give it
	Address string
}

func (s Seed) String() string {
	if s.ID == ident.NoBroker {
		return s.Address
	}
	return fmt.Sprintf("node %d at %s", s.ID, s.Address)
}

// Result is the outcome of probing a seed.
type Result struct {
	Seed   Seed
	Report *Report // nil if the probe failed
	Err    error
}

// Decision is the next step of a node that is not a member of a cluster. Exactly one of Wait, Found
// and Adopt is set.
type Decision struct {
	Wait  string    // probe again; the text says what the node is waiting for
	Found []Replica // found a new cluster with these voters
	Adopt *Report   // become a member of this node's cluster

	// Controllers is the new value of Report.Controllers.
	Controllers []ident.BrokerID
}

// Decide returns the next step of the node that self describes. results must come from one round of
// probes, with one element per seed. mayFound is false if the seeds are not the initial controllers
// but arbitrary members. An error is a configuration mistake that waiting cannot resolve.
func Decide(self Report, results []Result, mayFound bool) (Decision, error) {
	var member *Result // a seed that belongs to a cluster, preferably one that knows the leader
	for i, r := range results {
		// An equal incarnation means that the seed is this node. A seed is superseded if another
		// one belongs to a later recovery of the quorum.
		if r.Report == nil || r.Report.Incarnation == self.Incarnation || isSuperseded(r.Report, results) {
			continue
		}
		if !self.Identity().SameCluster(r.Report.Identity()) {
			return Decision{}, wrongClusterError(self.Identity(), r)
		}
		if r.Report.State != Member {
			continue
		}
		if member != nil {
			a, b := member.Report.Identity(), r.Report.Identity()
			// a.Cluster(b) names the cluster of a, in enough detail to tell it from that of b.
			if !a.SameCluster(b) {
				// ForeignRemedy replaces this advice if a recovery of the quorum has separated the
				// two seeds.
				remedy := ForeignRemedy(a, b, "correct the addresses, or give the node that is in the wrong cluster "+
					"new log.dirs and keep its old ones")
				return Decision{}, fmt.Errorf("cannot choose a cluster: %s belongs to %s, but %s belongs to %s; %s",
					member.Seed, a.Cluster(b), r.Seed, b.Cluster(a), remedy)
			}
		}
		if member == nil || member.Report.Leader == nil {
			member = &results[i]
		}
	}
	for _, r := range results {
		if wait, err := CheckConnectivity(self, r); wait != "" || err != nil {
			return Decision{Wait: wait}, err
		}
	}
	switch {
	case member != nil:
		return Decision{Adopt: member.Report}, nil
	case !mayFound || self.State != Empty:
		return Decision{Wait: "waiting for a member of the cluster: " + describe(self, results)}, nil
	}
	return decideFounding(self, results)
}

// decideFounding is Decide for the case that no initial controller is known to be a member.
func decideFounding(self Report, results []Result) (Decision, error) {
	var voters []Replica
	for _, r := range results {
		// A node without endpoints is only a broker.
		if r.Report == nil || r.Report.State != Empty || r.Report.Self.Endpoints == "" {
			return Decision{Wait: "waiting for all initial controllers, " +
				"because a new cluster needs each of them once: " +
				describe(self, results)}, nil
		}
		v := r.Report.Self
		i := slices.IndexFunc(voters, func(o Replica) bool { return o.ID == v.ID })
		switch {
		case i < 0:
			voters = append(voters, v)
		case voters[i].Directory != v.Directory: // otherwise two addresses lead to one node
			return Decision{}, fmt.Errorf("duplicate node ID: the controllers at %s and %s both have node.id=%d; "+
				"give each node an ID of its own", voters[i].Endpoints, v.Endpoints, v.ID)
		}
	}
	slices.SortFunc(voters, func(a, b Replica) int { return cmp.Compare(a.ID, b.ID) })
	var d Decision
	for _, v := range voters {
		d.Controllers = append(d.Controllers, v.ID)
	}
	// Only the controller with the lowest node ID founds the cluster.
	if voters[0].Directory != self.Self.Directory {
		d.Wait = fmt.Sprintf("waiting for node %d to found the cluster", voters[0].ID)
		return d, nil
	}
	// Controllers with different lists could each have the lowest ID of their own list.
	for _, r := range results {
		theirs := r.Report.Controllers
		if r.Report.Incarnation != self.Incarnation && !slices.Equal(theirs, d.Controllers) {
			d.Wait = fmt.Sprintf("waiting for %s to reach the initial controllers %v; "+
				"it has found %v, and all nodes need the same list",
				r.Seed, d.Controllers, theirs)
			if len(theirs) == 0 {
				d.Wait = fmt.Sprintf("waiting for %s to reach the initial controllers %v; "+
					"the log and /readyz of that node say what it waits for",
					r.Seed, d.Controllers)
			}
			return d, nil
		}
	}
	d.Found = voters
	return d, nil
}

// describe says why each seed that is not simply an empty controller is of no use yet.
func describe(self Report, results []Result) string {
	var parts []string
	for _, r := range results {
		switch {
		case r.Report == nil:
			parts = append(parts, r.Err.Error())
		case r.Report.Incarnation == self.Incarnation: // the seed is this node
		case r.Report.State == Lost:
			parts = append(parts, fmt.Sprintf("%s has lost its metadata log", r.Seed))
		case r.Report.Self.Endpoints == "":
			parts = append(parts, fmt.Sprintf("%s is neither a controller nor a member of a cluster", r.Seed))
		}
	}
	if len(parts) == 0 {
		return "no other node has a cluster yet"
	}
	return strings.Join(parts, "; ")
}

// CheckConnectivity checks that self and the probed node can reach each other. It returns a reason to
// wait if that node failed to connect back, because a new host name may take a while to resolve. It
// returns an error if the cause is certainly a mistake in the configuration.
func CheckConnectivity(self Report, r Result) (wait string, err error) {
	if r.Report == nil {
		return "", nil
	}
	ours, theirs := self.Listeners, r.Report.Listeners
	if listenersMismatch(ours, theirs) {
		return "", fmt.Errorf("the inter-broker listeners do not match: %s uses %s, and this node uses %s; "+
			"give all brokers a listener of the same name and set inter.broker.listener.name to it",
			r.Seed, theirs[0], ours[0])
	}
	u := r.Report.Unreachable
	if u == nil {
		return "", nil
	}
	if u.Duplicate {
		return "", DuplicateError(u.Address)
	}
	if u.TimedOut || !IsLoopback(u.Address) {
		return fmt.Sprintf("waiting until %s can reach this node at its advertised address %s (%s); "+
			"check advertised.listeners",
			r.Seed, u.Address, u.Cause), nil
	}
	if IsLoopback(r.Seed.Address) { // both nodes are on this machine
		return "", fmt.Errorf("%s cannot reach this node at its advertised address %s (%s); "+
			"check that advertised.listeners has the port of listeners", r.Seed, u.Address, u.Cause)
	}
	return "", fmt.Errorf("this node advertises the loopback address %s, at which %s cannot reach it (%s); "+
		"set listeners and advertised.listeners to an address that the other nodes can reach",
		u.Address, r.Seed, u.Cause)
}

// listenersMismatch reports whether one of two brokers lacks the other's inter-broker listener, which
// is the first in each list of names.
func listenersMismatch(ours, theirs []string) bool {
	if len(ours) == 0 || len(theirs) == 0 {
		return false
	}
	return !slices.Contains(ours, theirs[0]) || !slices.Contains(theirs, ours[0])
}

// IsLoopback reports whether host:port names the machine on which it is used.
func IsLoopback(address string) bool {
	host, _, _ := strings.Cut(address, ":")
	ip, err := netip.ParseAddrPort(address)
	isLoopbackIP := err == nil && ip.Addr().IsLoopback()
	return strings.EqualFold(host, "localhost") || isLoopbackIP
}

// CheckCluster returns an error if most seeds belong to another cluster than self. One foreign seed
// among several is that node's mistake, and must not stop the others.
func CheckCluster(self wire.Identity, results []Result) error {
	foreign := slices.DeleteFunc(slices.Clone(results), func(r Result) bool {
		if r.Report == nil || r.Report.State != Member {
			return true
		}
		other := r.Report.Identity()
		// Nodes that a recovery of the quorum has separated are not foreign. CheckGeneration
		// decides which of them must give way.
		return self.SameCluster(other) || self.DiffersByRecovery(other)
	})
	if len(foreign) > len(results)/2 {
		return wrongClusterError(self, foreign[0])
	}
	return nil
}

func wrongClusterError(self wire.Identity, r Result) error {
	other := r.Report.Identity()
	return fmt.Errorf("wrong cluster ID: %s belongs to %s, but the log directories or CLUSTER_ID of this node "+
		"belong to %s; correct the address or CLUSTER_ID, and check that the other nodes have their volumes "+
		"mounted; to move this node to their cluster, keep its log directories and set log.dirs to new ones",
		r.Seed, other.Cluster(self), self.Cluster(other))
}

// DuplicateError says that the node at address has the ID of this node.
func DuplicateError(address string) error {
	return fmt.Errorf("duplicate node ID: a node with the ID of this one is already running at %s; "+
		"stop it, or give this node an unused node.id and set log.dirs to new directories", address)
}

// HasDirectory reports whether one of the replicas has the given directory ID.
func HasDirectory(replicas []Replica, dir ident.DirectoryID) bool {
	return slices.ContainsFunc(replicas, func(r Replica) bool { return r.Directory == dir })
}

func hasID(replicas []Replica, id ident.BrokerID) bool {
	return slices.ContainsFunc(replicas, func(r Replica) bool { return r.ID == id })
}
