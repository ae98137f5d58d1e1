package controller

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/health"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Lifecycle is a broker's side of its membership in the cluster. It decides which
// request to send to the active controller and when; the caller performs the I/O. At most one
// request is in flight.
//
// The broker registers, catches up with the metadata log, is unfenced, and finally shuts down. It
// fails if its registration is removed or replaced: an operator has retired it, or another process
// has taken its place.
type Lifecycle struct {
	registration Registration
	interval     time.Duration
	state        LifecycleState
	epoch        ident.BrokerEpoch
	err          error

	inFlight bool
	deadline time.Time
	backoff  time.Duration // nonzero if the last request failed
	sent     heartbeatNews // as of the last heartbeat
	reported health.Report // in the last heartbeat
	// incomplete is set if the last heartbeat lacked the report of a log that is still loading. The
	// election of that partition's leader may be waiting for it.
	incomplete bool
	// duplicateSince is when the current series of DUPLICATE_BROKER_REGISTRATION began, or zero.
	duplicateSince time.Time
}

// LifecycleState is the phase of a broker's membership.
type LifecycleState int

// The phases of a broker's membership.
const (
	Registering  LifecycleState = iota // it has no broker epoch
	CatchingUp                         // it is registered but fenced
	Running                            // its own Image shows it unfenced
	ShuttingDown                       // it waits for the controller to move its leaderships
	Stopped                            // it may exit
	Failed                             // it must stop; see Err
)

// Registration describes a broker process to the controller.
type Registration struct {
	ClusterID   string
	Broker      ident.BrokerID
	Incarnation ident.UUID // new for every start
	// PreviousEpoch is the broker epoch of the previous process if none of its writes can have been
	// lost, and otherwise -1.
	PreviousEpoch ident.BrokerEpoch
	Synced        SyncedLogs // those that have lost nothing although PreviousEpoch is -1
	Endpoints     []staterecord.Endpoint
	Rack          string
	LogDirs       []ident.DirectoryID
	Static        map[string]string   // the broker's static config; may be nil
	StaticUsers   []config.StaticUser // only their names are sent
	// SessionTimeout is broker.session.timeout.ms. The broker fails if another process keeps the node
	// ID for twice as long. Zero means that it keeps trying.
	SessionTimeout time.Duration
}

// BrokerStatus is the current state of the broker.
type BrokerStatus struct {
	Image        *metadata.Image // the metadata that the broker has applied
	Ready        bool            // the broker wants to be unfenced
	OfflineDirs  []ident.DirectoryID
	CordonedDirs []ident.DirectoryID
	Health       health.Report // its slow disk and the leaders that it cannot reach
	// ControllerEpoch is the quorum epoch of the active controller, or 0 if none is known. A new
	// controller gets a heartbeat at once.
	ControllerEpoch ident.LeaderEpoch
	// SeeksClock means that no other node's clock has confirmed the broker's time yet. Until one
	// does, the broker expires nothing by age. The response to a heartbeat compares the clocks, so
	// the broker then sends one whenever another broker arrives.
	SeeksClock bool
	// ReportLog describes a local replica. ok is false while its log is loading. It is called only if
	// Ready is set, and only for partitions that have no leader in Image.
	ReportLog func(topic *metadata.Topic, partition int32) (r LogReport, ok bool)
}

// heartbeatNews holds the facts whose change is worth a heartbeat before the interval has passed.
type heartbeatNews struct {
	wantUnfence, fenced, wantShutdown bool
	offlineDirs                       int
	cordonedDirs                      string
	controllerEpoch                   ident.LeaderEpoch
	otherBrokers                      int // that are active; 0 unless BrokerStatus.SeeksClock is set
	// awaitedOffset is the Image's offset while the controller may be waiting for this broker to
	// report that offset, or the end offsets of its logs. It is 0 otherwise.
	awaitedOffset moldau.Offset
}

// retryBackoffMin is the delay after a failed request. It doubles up to retryBackoffMax.
const (
	retryBackoffMin = 10 * time.Millisecond
	retryBackoffMax = 250 * time.Millisecond
)

// NewLifecycle returns the lifecycle of a broker that is about to register. heartbeatInterval is
// broker.heartbeat.interval.ms.
func NewLifecycle(r Registration, heartbeatInterval time.Duration) *Lifecycle {
	return &Lifecycle{registration: r, interval: heartbeatInterval, epoch: -1}
}

// State returns the current phase.
func (l *Lifecycle) State() LifecycleState { return l.state }

// Epoch returns the broker epoch of the registration, or -1 before it. The broker must
// not act on an Image whose offset is below it.
func (l *Lifecycle) Epoch() ident.BrokerEpoch { return l.epoch }

// Err returns why the controller rejected the last request that it answered, or nil.
func (l *Lifecycle) Err() error { return l.err }

// Deadline returns the time at which Poll must be called if nothing happens before. It is
// meaningless while a request is in flight.
func (l *Lifecycle) Deadline() time.Time { return l.deadline }

// BeginShutdown starts the controlled shutdown. A broker that is not registered stops at once.
func (l *Lifecycle) BeginShutdown() {
	switch l.state {
	case Registering:
		l.state = Stopped
	case CatchingUp, Running:
		l.state = ShuttingDown
	case ShuttingDown, Stopped, Failed:
	}
}

// Poll returns the request to send now, or nil. Call it after every response, whenever status
// changes, and at the Deadline. The outcome of each request must be passed to HandleResponse.
func (l *Lifecycle) Poll(now time.Time, status BrokerStatus) kmsg.Request {
	self := currentBroker(status.Image, int32(l.registration.Broker), int64(l.epoch))
	hasRegistered := l.state == CatchingUp || l.state == Running
	// A broker epoch is an offset of the metadata log, from the batch with the registration. self
	// is nil unless the Image has the broker in that epoch.
	imageCoversRegistration := status.Image.Offset() >= moldau.Offset(l.epoch)
	switch {
	case hasRegistered && imageCoversRegistration && self == nil:
		l.state = Failed
		l.err = l.lostRegistration(status.Image)
	case l.state == CatchingUp && self != nil && !self.Fenced:
		l.state = Running
	case l.state == Running && (self == nil || self.Fenced):
		l.state = CatchingUp
	}
	due := !now.Before(l.deadline)
	mustAwaitDeadline := l.backoff > 0 || l.state == Registering
	if l.inFlight || l.state >= Stopped || (mustAwaitDeadline && !due) {
		return nil
	}
	if l.state == Registering {
		l.inFlight = true
		r := l.registration
		r.LogDirs = slices.DeleteFunc(slices.Clone(r.LogDirs), func(d ident.DirectoryID) bool {
			return slices.Contains(status.OfflineDirs, d)
		})
		return r.Request()
	}
	news := l.news(status, self)
	if !due && news == l.sent && status.Health.Equal(l.reported) {
		return nil
	}
	l.inFlight = true
	l.sent = news
	l.reported = status.Health
	return l.heartbeat(status)
}

// lostRegistration explains why im no longer has the broker's registration. Committed metadata is the
// only proof of that: a STALE_BROKER_EPOCH could come from a deposed controller.
func (l *Lifecycle) lostRegistration(im *metadata.Image) error {
	id := l.registration.Broker
	if im.Broker(id) == nil {
		return fmt.Errorf("broker %d was unregistered from the cluster; start it again if it should rejoin", id)
	}
	return fmt.Errorf("another process has registered as broker %d while this one had no session; "+
		"give each node its own node.id", id)
}

// news summarizes status. self is the broker's registration, or nil if the Image does not have it.
func (l *Lifecycle) news(status BrokerStatus, self *metadata.Broker) heartbeatNews {
	n := heartbeatNews{
		wantUnfence:  status.Ready && self != nil,
		wantShutdown: l.state == ShuttingDown,
		offlineDirs:  len(status.OfflineDirs),
	}
	// Losing sight of the controller is no news, so an unknown epoch keeps the last value.
	n.controllerEpoch = cmp.Or(status.ControllerEpoch, l.sent.controllerEpoch)
	for _, dir := range status.CordonedDirs {
		// The IDs are joined into a string so that heartbeatNews can be compared with ==.
		n.cordonedDirs += string(dir[:])
	}
	if !n.wantUnfence {
		return n
	}
	n.fenced = self.Fenced
	// An election waits for the brokers' log ends, and a controlled shutdown until they have seen
	// the new leaders.
	awaited := status.Image.LeaderlessCount() > 0
	for b := range status.Image.Brokers() {
		awaited = awaited || (b.ShuttingDown && !b.Fenced)
		if status.SeeksClock && b.Active() && b.ID != self.ID {
			n.otherBrokers++
		}
	}
	if awaited {
		n.awaitedOffset = status.Image.Offset()
	}
	return n
}

func (l *Lifecycle) heartbeat(status BrokerStatus) *kmsg.BrokerHeartbeatRequest {
	req := kmsg.NewPtrBrokerHeartbeatRequest()
	req.Version = 2 // the first with cordoned log directories (KIP-1066)
	req.BrokerID = int32(l.registration.Broker)
	req.BrokerEpoch = int64(l.epoch)
	req.CurrentMetadataOffset = int64(status.Image.Offset())
	req.WantFence = !status.Ready
	req.WantShutdown = l.state == ShuttingDown
	req.OfflineLogDirs = toArrays(status.OfflineDirs)
	req.CordonedLogDirs = toArrays(status.CordonedDirs)
	// Apache Kafka does not have this tagged field.
	req.UnknownTags.Set(wire.HealthTag, health.Encode(status.Health))
	l.incomplete = false
	if l.sent.wantUnfence && status.Image.LeaderlessCount() > 0 {
		setLogReports(req, l.logReports(status))
	}
	return req
}

// logReports describes the broker's replicas of leaderless partitions.
func (l *Lifecycle) logReports(status BrokerStatus) (reports []partitionReport) {
	self := l.registration.Broker
	for t := range status.Image.Topics() {
		for n, p := range t.Partitions {
			if p.Leader != ident.NoBroker || !p.HasReplica(self) || !status.Image.ReplicaOnline(p, self) {
				continue
			}
			r, ok := status.ReportLog(t, int32(n))
			if !ok {
				l.incomplete = true
				continue
			}
			key := partitionKey{t.ID, int32(n)}
			reports = append(reports, partitionReport{LogReport: r, key: key, leaderEpoch: p.LeaderEpoch})
		}
	}
	return reports
}

// HandleResponse takes the response to the request in flight. resp is nil if the request failed or
// timed out.
func (l *Lifecycle) HandleResponse(now time.Time, resp kmsg.Response) {
	l.inFlight = false
	if l.state >= Stopped {
		return
	}
	r, ok := resp.(*kmsg.BrokerRegistrationResponse)
	if !ok || r.ErrorCode != int16(errcode.DuplicateBrokerRegistration) {
		l.duplicateSince = time.Time{} // a new controller gives the other process a new session
	}
	accepted := false
	switch resp := resp.(type) {
	case *kmsg.BrokerRegistrationResponse:
		accepted = l.handleRegistration(now, resp)
		l.deadline = now
	case *kmsg.BrokerHeartbeatResponse:
		accepted = l.handleHeartbeat(resp)
		l.deadline = now.Add(l.interval)
		// A stuck disk has been slow for long enough that the controller will suspect this broker.
		if v, _ := HeartbeatVerdict(resp); len(v.Suspects) > 0 || l.reported.Disk.IsStuck() {
			l.deadline = now.Add(min(l.interval, suspicionInterval))
		}
		if l.incomplete || l.state == ShuttingDown {
			// The controller cannot notify the broker when the other brokers have caught up.
			l.deadline = now.Add(min(l.interval, l.pollInterval()))
		}
	}
	if accepted {
		l.backoff = 0
		l.err = nil
		return
	}
	l.backoff = min(max(2*l.backoff, retryBackoffMin), retryBackoffMax, l.interval)
	l.deadline = now.Add(l.backoff)
}

// suspicionInterval is the time between heartbeats while the controller regards a broker as
// unhealthy or is about to, so that the brokers learn its verdict soon.
const suspicionInterval = 500 * time.Millisecond

// HeartbeatVerdict returns the controller's verdict on the brokers' health. ok is false unless resp,
// which may be nil, accepts a heartbeat.
func HeartbeatVerdict(resp kmsg.Response) (v health.Verdict, ok bool) {
	heartbeat, ok := resp.(*kmsg.BrokerHeartbeatResponse)
	if !ok || heartbeat.ErrorCode != 0 {
		return v, false
	}
	v, _ = health.Decode[health.Verdict](wire.TaggedField(&heartbeat.UnknownTags, wire.HealthTag)) // usually absent
	return v, true
}

// pollInterval is the time between heartbeats while the broker waits for something.
func (l *Lifecycle) pollInterval() time.Duration {
	if l.state == ShuttingDown {
		return retryBackoffMin
	}
	return retryBackoffMax
}

// NoRemoteStorageCause explains the rejection of a registration with INVALID_CONFIG.
const NoRemoteStorageCause = "the cluster has tiered topics, but this broker has no remote storage; set " +
	config.RemoteStorageURLKey + " to the location of their objects"

func (l *Lifecycle) handleRegistration(now time.Time, resp *kmsg.BrokerRegistrationResponse) bool {
	code := errcode.Code(resp.ErrorCode)
	cause := "retrying"
	switch code {
	case errcode.None:
		l.state = CatchingUp
		l.epoch = ident.BrokerEpoch(resp.BrokerEpoch)
		return true
	case errcode.DuplicateBrokerRegistration:
		cause = "another process with this node.id still has a session; stop it, or give this broker another node.id"
		if l.duplicateSince.IsZero() {
			l.duplicateSince = now
		}
		// The wait is halved because twice the timeout could overflow.
		if timeout := l.registration.SessionTimeout; timeout > 0 && now.Sub(l.duplicateSince)/2 >= timeout {
			l.state = Failed // the session of a dead process would have expired
		}
	case errcode.InconsistentClusterID:
		l.state = Failed
		cause = "its log directories belong to another cluster; check log.dirs and the controller addresses"
	case errcode.InvalidRegistration:
		l.state = Failed
		cause = "it has no usable log directory, or one is a copy of another broker's; check log.dirs"
	case errcode.UnsupportedVersion:
		l.state = Failed
		cause = "the cluster uses a feature level that this release does not support; upgrade this broker"
	case errcode.InvalidConfig:
		l.state = Failed
		cause = NoRemoteStorageCause
	default:
	}
	l.err = fmt.Errorf("the controller rejected the registration of broker %d with %s: %s",
		l.registration.Broker, code, cause)
	return false
}

func (l *Lifecycle) handleHeartbeat(resp *kmsg.BrokerHeartbeatResponse) bool {
	code := errcode.Code(resp.ErrorCode)
	shutdownApproved := code == errcode.None && resp.ShouldShutdown
	if l.state == ShuttingDown && (shutdownApproved || code == errcode.StaleBrokerEpoch) {
		l.state = Stopped
	}
	if code != errcode.None {
		l.err = fmt.Errorf("the controller rejected a heartbeat of broker %d in epoch %d with %s",
			l.registration.Broker, l.epoch, code)
	}
	return code == errcode.None
}

// Request returns the BrokerRegistration request, with the features that this release supports.
func (r Registration) Request() *kmsg.BrokerRegistrationRequest {
	req := kmsg.NewPtrBrokerRegistrationRequest()
	req.Version = 4 // the latest
	req.BrokerID = int32(r.Broker)
	req.ClusterID = r.ClusterID
	req.IncarnationID = r.Incarnation
	req.PreviousBrokerEpoch = int64(r.PreviousEpoch)
	r.Synced.addTo(req)
	req.LogDirs = toArrays(r.LogDirs)
	if r.Rack != "" {
		req.Rack = &r.Rack
	}
	for _, e := range r.Endpoints {
		req.Listeners = append(req.Listeners, kmsg.BrokerRegistrationRequestListener{
			Name:             e.Name,
			Host:             e.Host,
			Port:             e.Port,
			SecurityProtocol: e.SecurityProtocol,
		})
	}
	for _, f := range SupportedFeatures() {
		req.Features = append(req.Features, kmsg.BrokerRegistrationRequestFeature{
			Name:                f.Name,
			MinSupportedVersion: f.Min,
			MaxSupportedVersion: f.Max,
		})
	}
	// The settings travel as lines "name=value" in a private tagged field, followed by the broker's
	// static users.
	var settings []byte
	registered := RegisteredSettings(r.Static)
	for _, key := range slices.Sorted(maps.Keys(registered)) {
		settings = fmt.Appendf(settings, "%s=%s\n", key, registered[key])
	}
	settings = appendUserSettings(settings, r)
	if settings != nil {
		req.UnknownTags.Set(wire.SettingsTag, settings)
	}
	return req
}

// RegisteredSettings returns the part of a broker's static config that the controller needs.
func RegisteredSettings(static map[string]string) map[string]string {
	keys := []string{SessionTimeoutKey, minISRKey, config.RemoteStorageURLKey}
	keys = append(keys, uncleanKey, config.UndeleteRetentionKey)
	keys = append(keys, config.RestoredKeyNames()...) // they include the defaults of the config.RetentionKeys
	settings := map[string]string{}
	for _, key := range keys {
		if value, ok := static[key]; ok {
			settings[key] = strings.TrimSpace(value)
		}
	}
	return settings
}

func toArrays(ids []ident.DirectoryID) (arrays [][16]byte) {
	for _, id := range ids {
		arrays = append(arrays, id)
	}
	return arrays
}
