// Package formation finds or founds the cluster of a starting node. core/formation makes the
// decisions; this package exchanges the messages and stores the outcome.
//
// [Manager.Resolve] determines the node's cluster ID, node ID and initial voters before its log
// directories are formatted. The node answers the probes of other nodes from the start. Once the
// quorum runs, [Manager.Attach] lets it also admit new nodes, and [Manager.RunPromotion] makes it a
// voter whenever it should be one.
//
// The outcome is stored in formation.json in the directory of the metadata log. A formatted
// directory can start without that file.
package formation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/formation"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/resolver"
	"github.com/moldau/moldau/internal/node/control/cluster"
	"github.com/moldau/moldau/internal/node/control/quorum"
	"github.com/moldau/moldau/internal/node/peer"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/store/logdir"
)

// The delay between two rounds of probes.
const (
	probeBackoffMin = 5 * time.Millisecond
	probeBackoffMax = 250 * time.Millisecond
)

// Options holds the arguments of New.
type Options struct {
	Env         env.Env
	Logger      *slog.Logger
	Config      config.Broker
	Static      map[string]string // the raw settings of Config
	Dir         string            // of the metadata log
	Stored      *logdir.Identity  // of the log directories; nil if none is formatted
	Incarnation ident.UUID        // new for every start of the process
	// Listeners and ControllerListeners are the advertised listeners, with their bound ports.
	Listeners, ControllerListeners []config.Listener
	// BrokerSecurity and ControllerSecurity protect the connections to these two kinds of listeners.
	BrokerSecurity, ControllerSecurity peer.Security
	// FormerVoters are the endpoints of the other voters in a metadata log that the node has just set
	// aside. They serve as seeds if the configuration names no other node.
	FormerVoters []ident.Endpoints
	Resolver     *resolver.Resolver // may be nil
}

// Manager takes a node from its start to its membership in a cluster. The node looks for its
// cluster by probing the seeds, that is, by asking each for a report of its state. That state is
// Empty if the node has never been in a cluster, Lost if its log directories belong to one but its
// metadata log is gone, and otherwise Member.
type Manager struct {
	opt   Options
	seeds []formation.Seed // the configured controllers, or the addresses of --join
	// The dialers state no cluster ID, so that nodes of any cluster answer.
	brokers, controllers *peer.Dialer
	// changing is held while this node, as the quorum's leader, promotes a candidate, which is a
	// node that asks to become a voter.
	changing        chan struct{}
	candidates      map[ident.DirectoryID]candidacy // guarded by changing
	isIdentityFinal atomic.Bool                     // Resolve has succeeded
	writing         sync.Mutex                      // held from reading the record to storing it, after Resolve

	mu struct {
		sync.Mutex
		record      record // the content of formation.json
		state       formation.State
		controllers []ident.BrokerID  // the seeds' node IDs, once this empty node has heard from all
		level       int16             // see formation.Report.Level
		waiting     string            // what Resolve is waiting for
		metadata    *cluster.Metadata // nil until Attach
	}
}

// Outcome is the place of a node in its cluster.
type Outcome struct {
	ClusterID string
	// Self is this node's replica of the metadata log. Its directory ID is zero if the node takes
	// the ID of its log directory.
	Self quorum.Voter
	// Voters are the initial voters of a new metadata log if this node is one of them.
	Voters []quorum.Voter
	Seeds  []string // addresses at which to look for the quorum's leader
	// Level is the level of moldau.version of a new cluster. It is one that all founders support.
	Level int16
}

// New reads what an earlier run has stored. It fails if that contradicts the configuration.
func New(opt Options) (*Manager, error) {
	m := &Manager{opt: opt, changing: make(chan struct{}, 1), candidates: make(map[ident.DirectoryID]candidacy)}
	m.mu.level = wire.MoldauVersionMax
	self := func() peer.Identity { return peer.Identity{NodeID: m.Identity().NodeID, Incarnation: opt.Incarnation} }
	m.brokers = &peer.Dialer{Env: opt.Env, Self: self, Security: opt.BrokerSecurity, Resolver: opt.Resolver}
	m.controllers = &peer.Dialer{Env: opt.Env, Self: self, Security: opt.ControllerSecurity, Resolver: opt.Resolver}
	q := opt.Config.Quorum
	for _, v := range q.Voters {
		m.seeds = append(m.seeds, formation.Seed{ID: v.ID, Address: v.Address})
	}
	for _, address := range slices.Concat(q.BootstrapServers, q.Join) {
		m.seeds = append(m.seeds, formation.Seed{ID: ident.NoBroker, Address: address})
	}
	if !m.hasOtherSeeds() {
		for _, endpoints := range opt.FormerVoters {
			m.seeds = append(m.seeds, formation.Seed{ID: ident.NoBroker, Address: m.controllers.AddressOf(endpoints)})
		}
	}
	return m, m.load()
}

// load determines the initial state from the record, the log directories and the configuration.
func (m *Manager) load() error {
	r, err := readRecord(m.opt.Env.FS, m.opt.Dir)
	if err != nil {
		return err
	}
	hasLog, err := quorum.HasState(m.opt.Env.FS, m.opt.Dir)
	if err != nil {
		return err
	}
	cfg := &m.opt.Config
	stored := m.opt.Stored
	state := formation.Member
	switch {
	case r.ClusterID != "": // formation.json has the node's cluster
		isOtherCluster := cfg.ClusterID != "" && cfg.ClusterID != r.ClusterID
		isOtherNode := cfg.NodeIDSet && cfg.NodeID != r.NodeID
		if isOtherCluster || isOtherNode {
			return fmt.Errorf("%w: %s belongs to node %d of cluster %s: "+
				"correct node.id or CLUSTER_ID, or use another directory",
				logdir.ErrForeign, m.opt.Dir, r.NodeID, r.ClusterID)
		}
	case stored != nil: // only the log directories have it
		r.ClusterID, r.NodeID = stored.ClusterID, stored.NodeID
		if !hasLog {
			state = formation.Lost
		}
	case hasLog:
		return fmt.Errorf("the metadata log %s exists, but no log directory has a meta.properties: "+
			"mount or restore the log directories; if they are lost, move the metadata log elsewhere", m.opt.Dir)
	default:
		state = formation.Empty
		r.ClusterID = cfg.ClusterID
		r.NodeID = cfg.NodeID
		if !cfg.NodeIDSet && len(cfg.Quorum.Join) > 0 {
			// The cluster that the node joins assigns its ID.
			r.NodeID = ident.NoBroker
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.record, m.mu.state = r, state
	return nil
}

// Resolve returns once the node is a member of a cluster. It waits for other nodes only if the node
// has no metadata log. It returns ctx's error if ctx ends first.
func (m *Manager) Resolve(ctx context.Context) (Outcome, error) {
	// This detects that an operator has recovered the quorum without this node, after it had lost
	// its majority. Each such recovery begins a new generation of the cluster.
	err := m.checkGeneration(ctx)
	_, state := m.current()
	switch {
	case err != nil:
	case state == formation.Member:
		if err = m.checkNewSeeds(ctx); err == nil {
			err = m.checkNewAddress(ctx)
		}
	case m.hasOtherSeeds():
		err = m.discover(ctx)
	case state == formation.Lost:
		err = fmt.Errorf("the log directories belong to cluster %s, but %s has no metadata log: "+
			"the metadata was lost; "+
			"if the cluster has other nodes, start this one with --join and do not restore the log; "+
			"on a single node, restore it, or keep these directories and set log.dirs to new ones",
			m.opt.Stored.ClusterID, m.opt.Dir)
	case !m.opt.Config.IsController():
		err = errors.New("process.roles=broker needs a cluster to join; " +
			"set controller.quorum.bootstrap.servers or use --join")
	default: // it founds a cluster of its own
		self := m.self()
		self.Directory = ident.NewUUID(m.opt.Env.Rand)
		err = m.found([]formation.Replica{self})
	}
	if err != nil {
		return Outcome{}, err
	}
	m.isIdentityFinal.Store(true)
	r := m.currentRecord()
	out := Outcome{ClusterID: r.ClusterID, Self: quorum.Voter(m.self()), Level: m.report().Level}
	// The founders are the initial voters.
	if formation.HasDirectory(r.Founders, r.Directory) {
		for _, v := range r.Founders {
			out.Voters = append(out.Voters, quorum.Voter(v))
		}
	}
	out.Seeds = slices.Compact(slices.Sorted(slices.Values(slices.Concat(m.seedAddresses(), m.storedSeeds()))))
	cfg := &m.opt.Config
	if cfg.InterBrokerSecurity().Protocol != cfg.ControllerSecurity().Protocol && len(r.Peers) > 0 {
		// The quorum could not connect to the inter-broker listeners that --join names.
		out.Seeds = slices.DeleteFunc(out.Seeds, func(address string) bool {
			return slices.Contains(cfg.Quorum.Join, address) && !slices.Contains(r.Peers, address)
		})
	}
	out.Seeds = slices.DeleteFunc(out.Seeds, m.isOwnAddress)
	return out, nil
}

// storedSeeds returns the seeds and the voters from when the node got its cluster. It leaves out the
// addresses of listeners that the voters still have, but that this node no longer uses.
func (m *Manager) storedSeeds() []string {
	r := m.currentRecord()
	seeds := slices.Concat(r.Seeds, r.Peers)
	for _, v := range m.storedVoters() {
		seeds = slices.DeleteFunc(seeds, func(address string) bool {
			return v.Endpoints.HasAddress(address) && address != m.controllers.AddressOf(v.Endpoints)
		})
	}
	return seeds
}

// discover probes the seeds until the node has founded or joined a cluster.
func (m *Manager) discover(ctx context.Context) error {
	if err := m.storeDirectoryID(); err != nil {
		return err
	}
	for backoff := probeBackoffMin; ; backoff = min(2*backoff, probeBackoffMax) {
		// With dialBack, each seed also checks that it can reach this node at its advertised
		// addresses.
		results := m.probeSeeds(ctx, true /* dialBack */)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		m.mu.Lock()
		m.mu.level = formation.CommonLevel(m.mu.level, results)
		m.mu.Unlock()
		mayFound := len(m.opt.Config.Quorum.Join) == 0 // --join names members of an existing cluster
		decision, err := formation.Decide(m.report(), results, mayFound)
		switch {
		case err != nil:
			return err
		case decision.Found != nil: // the voters of a new cluster
			return m.found(decision.Found)
		case decision.Adopt != nil: // the report of a member, whose cluster this node joins
			decision.Wait, err = m.adopt(ctx, decision.Adopt, results)
			if err != nil {
				return err
			}
			if decision.Wait == "" {
				return nil
			}
		}
		m.mu.Lock()
		m.mu.controllers, m.mu.waiting = decision.Controllers, decision.Wait
		m.mu.Unlock()
		if env.Sleep(ctx, m.opt.Env.Clock, backoff) != nil {
			return context.Cause(ctx)
		}
	}
}

// storeDirectoryID gives the node's replica its ID. A founder may name that ID as a voter as soon as
// the node reports it, so it must survive a crash.
func (m *Manager) storeDirectoryID() error {
	r := m.currentRecord()
	if !r.Directory.IsZero() {
		return nil
	}
	r.Directory = ident.NewUUID(m.opt.Env.Rand)
	// The file must not have the configured cluster ID yet, or the next start would take the node
	// for a member.
	if err := writeRecord(m.opt.Env.FS, m.opt.Dir, record{Directory: r.Directory}); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.record = r
	return nil
}

// found creates a new cluster with the given initial voters. This node is the first of voters.
func (m *Manager) found(voters []formation.Replica) error {
	r := m.currentRecord()
	r.ClusterID = cmp.Or(r.ClusterID, ident.NewUUID(m.opt.Env.Rand).String())
	r.Directory = voters[0].Directory
	r.Founders = voters
	r.Seeds = m.seedAddresses()
	if err := m.store(r); err != nil {
		return err
	}
	if len(voters) > 1 {
		m.opt.Logger.Info("founded a new cluster", "cluster_id", r.ClusterID, "voters", len(voters))
	}
	return nil
}

// checkNewSeeds probes the seeds, without retries, and verifies that they are in the node's
// cluster. It does so at every start at which they differ from those with which the node got its
// cluster. Without it, a node that is told to join another cluster would silently keep its own.
func (m *Manager) checkNewSeeds(ctx context.Context) error {
	r := m.currentRecord()
	if !m.hasOtherSeeds() || slices.Equal(r.Seeds, m.seedAddresses()) {
		return nil
	}
	return formation.CheckCluster(m.Identity(), m.probeSeeds(ctx, false /* dialBack */))
}

// checkNewAddress verifies that a node with a new address has moved. If the node still runs at the
// old address, its directories were copied, and the copy would vote and replicate in its name. The
// copy of a single node is harmless, because it knows no other nodes.
func (m *Manager) checkNewAddress(ctx context.Context) error {
	r := m.currentRecord()
	if r.Endpoints == "" || r.Endpoints == m.ownEndpoints() {
		return nil
	}
	dialer := m.brokers
	if len(m.opt.ControllerListeners) > 0 { // the recorded endpoints are then those of controller listeners
		dialer = m.controllers
	}
	if address := dialer.AddressOf(r.Endpoints); !m.ownEndpoints().HasAddress(address) {
		ctx, cancel := env.WithTimeout(ctx, m.opt.Env.Clock, dialBackTimeout)
		defer cancel()
		old := m.probe(ctx, dialer, formation.Seed{ID: r.NodeID, Address: address}, false /* dialBack */).Report
		originalRuns := old != nil && old.ClusterID == r.ClusterID && old.Incarnation != m.opt.Incarnation
		// IsAlone means that the original is the only node of its cluster.
		if originalRuns && !old.IsAlone() {
			return formation.DuplicateError(address)
		}
	}
	if err := m.store(r); err != nil { // a full disk must not prevent the start
		m.opt.Logger.Warn("cannot record the node's new address", "error", err)
	}
	return nil
}

// CheckControllers returns an error if most of the configured controllers belong to another cluster.
// A member calls it while it cannot find the quorum's leader.
func (m *Manager) CheckControllers(ctx context.Context) error {
	if len(m.opt.Config.Quorum.Join) > 0 { // the seeds are then any members, and not the controllers
		return nil
	}
	return formation.CheckCluster(m.Identity(), m.probeSeeds(ctx, false /* dialBack */))
}

// store writes the record of a member to formation.json, and then makes it current.
func (m *Manager) store(r record) error {
	r.Endpoints = m.ownEndpoints()
	if err := writeRecord(m.opt.Env.FS, m.opt.Dir, r); err != nil {
		return err
	}
	m.setRecord(r)
	return nil
}

// setRecord makes r the record of this node, which is a member from then on.
func (m *Manager) setRecord(r record) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.record = r
	m.mu.state = formation.Member
	m.mu.controllers = nil
	m.mu.waiting = ""
}

// currentRecord returns a copy of what the node keeps in formation.json.
func (m *Manager) currentRecord() record {
	r, _ := m.current()
	return r
}

func (m *Manager) current() (record, formation.State) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.record, m.mu.state
}

// Attach gives the manager the node's running quorum.
func (m *Manager) Attach(metadata *cluster.Metadata) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.metadata = metadata
}

// runningMetadata returns the node's metadata with its running quorum, or nil before Attach.
func (m *Manager) runningMetadata() *cluster.Metadata {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.metadata
}

// Identity returns the identity that the node states to other nodes. It is final once Resolve has
// returned.
func (m *Manager) Identity() peer.Identity {
	r, state := m.current()
	report := formation.Report{
		State:       state,
		ClusterID:   r.ClusterID,
		Self:        formation.Replica{ID: r.NodeID},
		Incarnation: m.opt.Incarnation,
		Founders:    r.Founders,
		Recovery:    r.Recovery, // the latest recovery from a lost majority, or nil
	}
	id := report.Identity()
	id.Dedicated = !m.opt.Config.IsBroker()
	return id
}

// WaitReason says what Resolve is waiting for, or returns "".
func (m *Manager) WaitReason() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.waiting
}

func (m *Manager) self() formation.Replica {
	r := m.currentRecord()
	return formation.Replica{ID: r.NodeID, Directory: r.Directory, Endpoints: m.quorumEndpoints()}
}

func (m *Manager) seedAddresses() []string {
	var addresses []string
	for _, s := range m.seeds {
		addresses = append(addresses, s.Address)
	}
	return addresses
}

// isOwnAddress reports whether this node advertises address to the quorum. Other addresses may lead
// to this node too; a probe detects that.
func (m *Manager) isOwnAddress(address string) bool { return m.quorumEndpoints().HasAddress(address) }

func (m *Manager) isSelf(s formation.Seed) bool {
	if s.ID != ident.NoBroker {
		return s.ID == m.opt.Config.NodeID
	}
	return m.isOwnAddress(s.Address)
}

// hasOtherSeeds reports whether the configuration refers to other nodes.
func (m *Manager) hasOtherSeeds() bool {
	return len(m.opt.Config.Quorum.Join) > 0 || slices.ContainsFunc(m.seeds, func(s formation.Seed) bool {
		return !m.isSelf(s)
	})
}
