// Package health decides which brokers are sick: registered and unfenced, but unable to do their
// work (docs/internals/replication.md).
//
// Each broker runs a [Monitor], which turns the broker's observations of its disks and of its
// leaders into a [Report] for its heartbeats. The active controller runs a [Detector], which
// combines the reports with the traffic of the metadata quorum into a [Verdict]. The controller
// moves work away from the suspects, and returns the verdict in its heartbeat responses.
//
// Suspicion is a hint. It is not replicated, and no guarantee about data depends on it. The package
// is pure: the caller passes in the time and performs all I/O.
package health

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/proto/ident"
)

const (
	// silenceMax is how long an expected message may be overdue. It covers a pause of one second and
	// the variation of a round trip.
	silenceMax = 1200 * time.Millisecond
	// slowAfter is the delay from which a file operation or a fetch is reported.
	slowAfter = time.Second
	// stuckAfter is how long a disk must stay slow, or a leader unreachable, to be suspected.
	stuckAfter = 4 * time.Second
)

// Report is a broker's assessment of itself and its leaders. The zero value reports no problem.
// Durations are encoded in nanoseconds.
type Report struct {
	Disk SlowDisk `json:"disk,omitzero"`
	// Saturated is set if file operations are slow because a disk has too much to do. That is no fault.
	Saturated bool `json:"saturated,omitempty"`
	// Probe is how long a recent write and sync took on the broker's slowest disk, or zero if none is
	// recent. A broker probes its disks only if the verdict asks for it.
	Probe       time.Duration `json:"probe,omitempty"`
	Unreachable []Outage      `json:"unreachable,omitempty"` // sorted by broker
	// Sync is the quickest recent sync of the broker's slowest disk, or zero if that is unknown.
	Sync time.Duration `json:"sync,omitempty"`
	// WasSlow is set while the last verdict suspects the broker of SlowSyncs, so that a new controller does too.
	WasSlow bool `json:"was_slow,omitempty"`
}

// Equal reports whether two reports are the same, apart from what can wait for the next regular heartbeat.
func (r Report) Equal(other Report) bool {
	hasSameDisks := r.Disk == other.Disk && r.Saturated == other.Saturated && r.Probe == other.Probe
	return hasSameDisks && slices.Equal(r.Unreachable, other.Unreachable)
}

// waitsForDisk reports whether file operations are slow, for whatever reason.
func (r Report) waitsForDisk() bool { return r.Disk.For > 0 || r.Saturated }

// SlowDisk describes a period in which file operations are slow, and no load on the device explains
// that. It is zero outside such a period.
type SlowDisk struct {
	File    string        `json:"file"`    // of the slowest recent operation
	Latency time.Duration `json:"latency"` // of that operation, which may be unfinished
	For     time.Duration `json:"for"`     // since the period began
}

// IsHung reports the severe case of IsStuck, in which a single operation has been blocked that
// long.
func (d SlowDisk) IsHung() bool { return d.IsStuck() && d.Latency >= stuckAfter }

// IsStuck reports whether the disk has been slow for long enough to be suspected.
func (d SlowDisk) IsStuck() bool { return d.For >= stuckAfter }

// String describes the problem and suggests checks.
func (d SlowDisk) String() string {
	return fmt.Sprintf("a disk hangs or is very slow: an operation on %s has taken %s; "+
		"check the device and its file system", d.File, d.Latency.Round(time.Second))
}

// Outage is a period in which a follower gets no response from another broker.
type Outage struct {
	Broker ident.BrokerID `json:"broker"`
	For    time.Duration  `json:"for"`
}

// Cause is the reason for a suspicion. Its value is a metric label.
type Cause string

// The causes. If several apply, the first one explains the others.
const (
	Silent      Cause = "silent"      // the controller does not hear from the node
	HungDisk    Cause = "hung_disk"   // its file operations are blocked or far slower than those of others
	SlowSyncs   Cause = "slow_syncs"  // its disk works, but each sync takes far longer than those of others
	Unreachable Cause = "unreachable" // some followers get no response from it
)

// Causes returns all causes.
func Causes() []Cause { return []Cause{Silent, HungDisk, SlowSyncs, Unreachable} }

// Suspect is a broker that the controller suspects.
type Suspect struct {
	Broker ident.BrokerID `json:"broker"`
	Cause  Cause          `json:"cause"`
	// From lists the followers that cannot reach the broker, if the cause is Unreachable.
	From []ident.BrokerID `json:"from,omitempty"`
	// Recovering is set once the symptom has ended, until the broker is trusted again.
	Recovering bool `json:"recovering,omitempty"`
}

// String describes the problem and suggests checks.
func (s Suspect) String() string {
	if s.Recovering {
		return fmt.Sprintf("broker %d has failed repeatedly (%s), and gets its work back once it has stayed healthy",
			s.Broker, s.Cause)
	}
	switch s.Cause {
	case Silent:
		return fmt.Sprintf("broker %d does not respond to the active controller; check its host, its network and "+
			"the disk of its metadata log", s.Broker)
	case HungDisk:
		return fmt.Sprintf("a disk of broker %d hangs or is far slower than those of the other brokers", s.Broker)
	case SlowSyncs:
		return fmt.Sprintf("broker %d syncs far more slowly than the other brokers, so it is removed from each ISR "+
			"that can spare it; check its disk. It gets its work back once its syncs stay quick", s.Broker)
	}
	return fmt.Sprintf("broker %d cannot be reached by its followers %v; check its inter-broker listener, its "+
		"advertised.listeners and the network", s.Broker, s.From)
}

// Verdict is the active controller's view of the unfenced brokers. The zero value suspects no
// broker.
type Verdict struct {
	Suspects []Suspect `json:"suspects,omitempty"` // sorted by broker
	// WantsProbe asks the brokers to probe their disks, for a comparison with a slow one.
	WantsProbe bool `json:"wants_probe,omitempty"`
}

// Suspect returns the suspicion against a broker, or nil.
func (v Verdict) Suspect(id ident.BrokerID) *Suspect {
	for i := range v.Suspects {
		if v.Suspects[i].Broker == id {
			return &v.Suspects[i]
		}
	}
	return nil
}

// IsSick reports whether a broker should neither lead nor follow.
func (v Verdict) IsSick(id ident.BrokerID) bool {
	s := v.Suspect(id)
	return s != nil && s.Cause != Unreachable
}

// IsOnlySlow reports whether a sick broker does all its work, although slowly. An ISR keeps it rather than have
// fewer than SlowMemberISRMin members, whatever min.insync.replicas allows.
func (v Verdict) IsOnlySlow(id ident.BrokerID) bool {
	s := v.Suspect(id)
	return s != nil && s.Cause == SlowSyncs
}

// SlowMemberISRMin is the smallest ISR that does without a slow replica. Speed is not worth the last second copy.
const SlowMemberISRMin = 2

// CanFollow reports whether follower is fit to copy records from leader.
func (v Verdict) CanFollow(follower, leader ident.BrokerID) bool {
	if v.IsSick(follower) {
		return false
	}
	s := v.Suspect(leader)
	return s == nil || !slices.Contains(s.From, follower)
}

// Encode returns the JSON encoding of a report or a verdict.
func Encode[T Report | Verdict](message T) []byte {
	b, _ := json.Marshal(message) // strings, integers and booleans always encode
	return b
}

// Decode is the inverse of Encode. ok is false if b is empty or malformed.
func Decode[T Report | Verdict](b []byte) (message T, ok bool) {
	var decoded T
	if len(b) == 0 || json.Unmarshal(b, &decoded) != nil {
		return message, false
	}
	return decoded, true
}

// Refusal describes a refused connection to another node.
type Refusal struct {
	// Proxied is set if earlier connections to the other node went through a proxy, which may be the
	// one that refuses.
	Proxied bool
	// StillConnected is set if a connection that the other process has opened is still open.
	StillConnected bool
}

// ProvesExit reports whether the other node's process has ended. If it has ended without such proof,
// its silence gives it away a second later.
func (r Refusal) ProvesExit() bool { return !r.Proxied && !r.StillConnected }
