package membership

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
)

// pairCoordinator describes its group as the first member that has joined, until that leaves.
type pairCoordinator struct {
	*fixture
	first    []byte // the member's user data
	leavesAt time.Time
}

func (c *pairCoordinator) Join(ctx context.Context, r cluster.JoinRequest) (cluster.Joined, error) {
	if c.first == nil {
		c.first = r.UserData
	}
	return c.fixture.Join(ctx, r)
}

func (c *pairCoordinator) Members(context.Context, string) ([]cluster.MemberDescription, error) {
	if time.Now().After(c.leavesAt) {
		return nil, nil
	}
	first := cluster.Subscription{ID: "first", UserData: c.first}
	return []cluster.MemberDescription{{Subscription: first}}, nil
}

func (c *pairCoordinator) newMember(bounded bool, sessionTimeout time.Duration) *Group {
	return New(Config{
		Coordinator:     c,
		Topology:        twoTasks{},
		Runner:          c,
		Clock:           env.Real().Clock,
		Logger:          slog.New(slog.DiscardHandler),
		Bounded:         bounded,
		SessionTimeout:  sessionTimeout,
		RefreshInterval: time.Hour,
	})
}

func TestBoundedMemberLeavesMixedGroup(t *testing.T) {
	t.Parallel()
	const firstTimeout = time.Minute
	for name, test := range map[string]struct {
		firstBounded, secondBounded bool
		firstStays                  time.Duration
		wantError                   bool
	}{
		"beside an unbounded member": {secondBounded: true, firstStays: time.Hour, wantError: true},
		"beside a stopped member":    {secondBounded: true, firstStays: firstTimeout},
		"both bounded":               {firstBounded: true, secondBounded: true, firstStays: time.Hour},
		"both unbounded":             {firstStays: time.Hour},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &pairCoordinator{fixture: &fixture{Cluster: memory.New()}, leavesAt: time.Now().Add(test.firstStays)}
			ctx, cancel := context.WithTimeout(t.Context(), 2*firstTimeout)
			defer cancel()
			if _, err := c.newMember(test.firstBounded, firstTimeout).Join(ctx, nil); err != nil {
				t.Fatal(err)
			}
			if err := c.newMember(test.secondBounded, 10*time.Second).Run(ctx); (err != nil) != test.wantError {
				t.Errorf("%s: Run returned %v", name, err)
			}
		})
	}
}
