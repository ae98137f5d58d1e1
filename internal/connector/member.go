package connector

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
)

const (
	// sessionTimeout is how long a standby waits before it replaces a dead process. It is the least
	// that brokers allow by default.
	sessionTimeout    = 6 * time.Second
	heartbeatInterval = 500 * time.Millisecond
	leaveTimeout      = 2 * time.Second
	// sharedHeartbeatInterval is longer, because among copies that all work a takeover delays only the reports.
	sharedHeartbeatInterval = 2 * time.Second
)

var errDeposed = errors.New("the group has withdrawn the assignment")

// member is one process (a copy) of a connector in the connector's consumer group. All copies
// subscribe to the status topic without reading it, and the one that is assigned its partition 0 is
// active. A term is one period of being active. The assignor is sticky and cooperative, so a
// standby that comes or goes does not interrupt a term.
type member struct {
	client  *kgo.Client
	topic   string
	changed chan struct{}
	mu      struct {
		sync.Mutex
		isAssigned bool
		denied     error                   // why the group cannot be joined
		endTerm    context.CancelCauseFunc // nil before the first term
	}
}

func (r *Runner) join(ctx context.Context, heartbeat time.Duration) (*member, error) {
	if err := r.createStatusTopic(ctx); err != nil {
		return nil, err
	}
	m := &member{topic: r.System.StatusTopic(), changed: make(chan struct{}, 1)}
	clientID := strings.TrimSuffix(r.ID()+admin.RevisionSeparator+r.Expressions.Revision, admin.RevisionSeparator)
	client, err := r.Kafka(ctx,
		kgo.ClientID(clientID),
		kgo.ConsumerGroup(r.System.CopiesGroup(r.Kind, r.Name)),
		kgo.ConsumeTopics(r.System.StatusTopic()),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()),
		kgo.Balancers(kgo.CooperativeStickyBalancer()),
		kgo.DisableAutoCommit(),
		kgo.SessionTimeout(sessionTimeout),
		kgo.RebalanceTimeout(sessionTimeout),
		kgo.HeartbeatInterval(heartbeat),
		kgo.OnPartitionsAssigned(m.onChange(true /* isAssigned */)),
		kgo.OnPartitionsRevoked(m.onChange(false /* isAssigned */)),
		kgo.OnPartitionsLost(m.onChange(false /* isAssigned */)),
		kgo.WithHooks(m),
		// The client also produces the connector's status to partition 0 of the status topic.
		// Without idempotence, it can abandon such a record at any time.
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.DisableIdempotentWrite(),
	)
	if err != nil {
		return nil, err
	}
	client.PauseFetchTopics(r.System.StatusTopic())
	m.client = client
	return m, nil
}

func (r *Runner) createStatusTopic(ctx context.Context) error {
	client, err := r.Kafka(ctx)
	if err != nil {
		return err
	}
	defer client.Close()
	requests := kadm.NewClient(client)
	topics, err := requests.ListTopics(ctx, r.System.StatusTopic())
	if err == nil && topics.Has(r.System.StatusTopic()) {
		return nil // the connector needs no right to create it
	}
	configs := map[string]*string{"cleanup.policy": new("compact"), "segment.ms": new("3600000")} // 1 hour
	_, err = requests.CreateTopic(ctx, 1 /* partitions */, -1 /* replicas */, configs, r.System.StatusTopic())
	if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return fmt.Errorf("create the topic %s: %w", r.System.StatusTopic(), err)
	}
	return nil
}

func (m *member) onChange(isAssigned bool) func(context.Context, *kgo.Client, map[string][]int32) {
	return func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
		if !slices.Contains(partitions[m.topic], 0) {
			return
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		m.mu.isAssigned = isAssigned
		if !isAssigned && m.mu.endTerm != nil {
			m.mu.endTerm(errDeposed)
		}
		m.wake()
	}
}

// OnGroupManageError implements kgo.HookGroupManageError.
// It records the errors that no retry can fix, so that awaitTerm fails.
func (m *member) OnGroupManageError(err error) {
	if !IsPermanent(err) && !errors.Is(err, kerr.InvalidSessionTimeout) {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.denied = err
	m.wake()
}

func (m *member) wake() {
	select {
	case m.changed <- struct{}{}:
	default:
	}
}

// awaitTerm waits until this copy is active, and returns a context that ends when it no longer is.
// It returns no context if ctx ends or the group cannot be joined.
func (m *member) awaitTerm(ctx context.Context, log *slog.Logger) (context.Context, error) {
	notice := time.After(time.Second)
	for {
		if term, err := m.startTerm(ctx); term != nil || err != nil {
			return term, err
		}
		select {
		case <-ctx.Done():
			return nil, nil
		case <-notice:
			log.Info("standing by while another process with this name is active, or the brokers are unreachable")
		case <-m.changed:
		}
	}
}

func (m *member) startTerm(ctx context.Context) (term context.Context, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.denied != nil {
		return nil, fmt.Errorf("join the group %s: %w", m.client.OptValue(kgo.ConsumerGroup), m.mu.denied)
	}
	if m.mu.isAssigned {
		term, m.mu.endTerm = context.WithCancelCause(ctx)
	}
	return term, nil
}

func (m *member) isAssigned() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.isAssigned
}

// leave lets a standby take over at once.
func (m *member) leave() {
	ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	_ = m.client.LeaveGroupContext(ctx) // otherwise the session expires
	m.client.Close()
}
