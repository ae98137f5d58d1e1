// Package quota enforces the client quotas of the cluster metadata on one node (S-50 to S-53).
//
// Each user, client ID or IP address that a quota applies to has a token bucket. Usage is charged
// after it has happened, so a bucket can go into debt, and the throttle time is the time in which the
// quota pays off that debt. A client that has waited for it has therefore paid for its request, and is
// served again whatever the other clients of the bucket have used since (docs/internals/security.md).
package quota

import (
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
)

// Kind is the resource that a quota limits.
type Kind uint8

// The kinds of quotas and the units in which they are charged.
const (
	Produce    Kind = iota // bytes
	Fetch                  // bytes
	Request                // seconds of processing
	Mutation               // partitions created or deleted
	Connection             // new connections
)

// Key returns the name of the quota, such as producer_byte_rate.
func (k Kind) Key() string {
	return [...]string{
		metadata.ProducerByteRate, metadata.ConsumerByteRate, metadata.RequestPercentage,
		metadata.ControllerMutationRate,
		metadata.ConnectionCreationRate,
	}[k]
}

// Client identifies the sender of a request.
type Client struct {
	Principal string // "User:alice"
	ClientID  string
}

const (
	// throttleMax limits a throttle time, so that a tiny quota cannot hold a connection for days. It
	// also limits a debt of bytes. The rest of a debt of mutations delays the next request.
	throttleMax = 5 * time.Minute
	// bucketsMax limits the buckets. Further clients share one bucket for each configured entity.
	bucketsMax = 1 << 14
	// nameMax limits the part of a user name or client ID that distinguishes buckets, in bytes.
	nameMax = 512
	// idleMax is the time after which an unused bucket and its metrics are dropped (S-54).
	idleMax = time.Hour
)

// Manager holds the buckets of one node. It is safe for concurrent use. A nil Manager has no
// quotas, and must not be asked for its usage or metrics.
type Manager struct {
	clock   env.Clock
	image   func() *metadata.Image
	windows config.QuotaWindows

	mu struct {
		sync.Mutex
		buckets map[bucketKey]*bucket
		sweptAt time.Time
	}
}

// NewManager returns a Manager that reads the quotas from the image at each use.
func NewManager(clock env.Clock, image func() *metadata.Image, windows config.QuotaWindows) *Manager {
	m := &Manager{clock: clock, image: image, windows: windows}
	m.mu.buckets = map[bucketKey]*bucket{}
	return m
}

// Enabled reports whether the cluster has any quota. It takes no lock and does not read the clock.
func (m *Manager) Enabled() bool { return m != nil && m.image().HasQuotas() }

// Charge records that the client has used amount, and returns for how long to throttle it. A
// bucket's tokens are negative in debt, and debt(0) is the time in which the quota pays that off.
func (m *Manager) Charge(kind Kind, c Client, amount float64) time.Duration {
	throttle, _ := m.charge(m.resolve(kind, c), func(b *bucket) (time.Duration, bool) {
		b.spend(amount)
		switch kind {
		case Request: // one slow request, such as one that waited for the disk, must not block a client for long
			b.tokens = max(b.tokens, -b.capacity)
			return min(b.debt(0), m.windows.Size), true
		case Produce, Fetch: // a burst, or a quota that was far too low, must not throttle a client for days
			b.tokens = max(b.tokens, -b.rate*throttleMax.Seconds())
		}
		return b.debt(0), true
	})
	return throttle
}

// TryCharge charges amount and returns no throttle time, even if the client goes into debt. If the
// client is in debt already, it charges nothing and returns the throttle time and false.
func (m *Manager) TryCharge(kind Kind, c Client, amount float64) (throttle time.Duration, ok bool) {
	return m.charge(m.resolve(kind, c), func(b *bucket) (time.Duration, bool) {
		if debt := b.debt(0); debt > 0 {
			return debt, false
		}
		b.spend(amount)
		return 0, true
	})
}

// PerWindow returns how much the client may use in quota.window.size.seconds, if it has a quota.
func (m *Manager) PerWindow(kind Kind, c Client) (amount float64, limited bool) {
	if l := m.resolve(kind, c); l.rate > 0 {
		return l.rate * m.windows.Size.Seconds(), true
	}
	return 0, false
}

// AdmitConnection charges a new connection to an IP address. The connection must wait for delay. If
// it would have to wait for more than one window, it is rejected and not charged (KIP-612).
func (m *Manager) AdmitConnection(ip string) (delay time.Duration, ok bool) {
	if !m.Enabled() {
		return 0, true
	}
	l := m.firstLimit(Connection, metadata.QuotaEntity{IP: named(ip)}, metadata.QuotaEntity{IP: named("")})
	l.key.entity.IP.Name = ip
	return m.charge(l, func(b *bucket) (time.Duration, bool) {
		if b.debt(1 /* connection */) > m.windows.Size {
			return 0, false
		}
		b.spend(1)
		return b.debt(0), true
	})
}

// limit is the quota that applies to one client. Its rate is 0 if there is none.
type limit struct {
	rate       float64              // per second, in the unit of the kind
	configured metadata.QuotaEntity // the entity on which the quota is set
	key        bucketKey
}

// resolve finds the most specific quota of a client (S-50). Under a default entity, each user or
// client ID has a bucket of its own.
func (m *Manager) resolve(kind Kind, c Client) limit {
	if !m.Enabled() {
		return limit{}
	}
	_, name, _ := strings.Cut(c.Principal, ":")
	type entity = metadata.QuotaEntity
	user := named(name)
	client := named(c.ClientID)
	def := named("") // the default entity
	l := m.firstLimit(kind,
		entity{User: user, ClientID: client}, entity{User: user, ClientID: def}, entity{User: user},
		entity{User: def, ClientID: client}, entity{User: def, ClientID: def}, entity{User: def},
		entity{ClientID: client}, entity{ClientID: def})
	if l.configured.User.Present {
		l.key.entity.User.Name = name[:min(len(name), nameMax)]
	}
	if l.configured.ClientID.Present {
		l.key.entity.ClientID.Name = c.ClientID[:min(len(c.ClientID), nameMax)]
	}
	return l
}

// named returns a component of a quota entity. The empty name stands for the default entity.
func named(name string) metadata.QuotaComponent {
	return metadata.QuotaComponent{Present: true, Name: name}
}

func (m *Manager) firstLimit(kind Kind, candidates ...metadata.QuotaEntity) limit {
	im, key := m.image(), kind.Key()
	for _, e := range candidates {
		if rate := im.Quotas(e)[key]; rate > 0 {
			if kind == Request {
				rate /= 100 // from percent to seconds per second
			}
			return limit{rate: rate, configured: e, key: bucketKey{kind, e}}
		}
	}
	return limit{}
}

// charge refills the bucket of l and returns the results of calling decide on it.
func (m *Manager) charge(l limit, decide func(*bucket) (time.Duration, bool)) (throttle time.Duration, ok bool) {
	if l.rate == 0 {
		return 0, true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	now := m.clock.Now()
	b := m.bucketLocked(l, now)
	b.refill(now, l.rate, m.burst(l.key.kind))
	throttle, ok = decide(b)
	b.throttled += throttle.Seconds()
	return throttle, ok
}

// burst returns for how many seconds an idle client saves up its quota. The values are those that
// Kafka's sample windows allow.
func (m *Manager) burst(kind Kind) float64 {
	if kind == Mutation {
		return float64(m.windows.MutationCount) * m.windows.MutationSize.Seconds()
	}
	return float64(max(m.windows.Count-1, 1)) * m.windows.Size.Seconds()
}

func (m *Manager) bucketLocked(l limit, now time.Time) *bucket {
	if b := m.mu.buckets[l.key]; b != nil {
		return b
	}
	if len(m.mu.buckets) >= bucketsMax && now.Sub(m.mu.sweptAt) >= time.Second {
		m.mu.sweptAt = now
		m.dropFullBucketsLocked(now, 0 /* idle */)
	}
	key := l.key
	if len(m.mu.buckets) >= bucketsMax {
		key.entity = l.configured
		if m.mu.buckets[key] != nil {
			return m.mu.buckets[key]
		}
	}
	// The names may be parts of much longer strings, which the key must not keep in memory.
	key.entity.User.Name = strings.Clone(key.entity.User.Name)
	key.entity.ClientID.Name = strings.Clone(key.entity.ClientID.Name)
	m.mu.buckets[key] = newBucket(now)
	return m.mu.buckets[key]
}

// dropFullBucketsLocked drops the buckets that have been idle for at least idle and are full again.
// Only their metrics are lost.
func (m *Manager) dropFullBucketsLocked(now time.Time, idle time.Duration) {
	maps.DeleteFunc(m.mu.buckets, func(_ bucketKey, b *bucket) bool {
		return now.Sub(b.updatedAt) >= idle && b.tokensAt(now) >= b.capacity
	})
}

// Usage holds the metrics of one bucket.
type Usage struct {
	Kind Kind
	// Entity has the names of the clients, also under a default quota. The bucket that clients share
	// when there are too many has an empty name.
	Entity           metadata.QuotaEntity
	Rate, Used       float64 // the quota per second and the total, in the unit of Kind
	ThrottledSeconds float64 // sum of the throttle times
}

// Usage returns the metrics of the buckets that were used in the last hour, in any order.
func (m *Manager) Usage() (all []Usage) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dropFullBucketsLocked(m.clock.Now(), idleMax)
	for key, b := range m.mu.buckets {
		all = append(all, Usage{
			Kind:             key.kind,
			Entity:           key.entity,
			Rate:             b.rate,
			Used:             b.used,
			ThrottledSeconds: b.throttled,
		})
	}
	return all
}
