package kafka

import (
	"context"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
)

func TestCanceledRequestKeepsTheLeader(t *testing.T) {
	t.Parallel()
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	expired, release := env.WithTimeout(t.Context(), env.Real().Clock, 0)
	defer release()
	<-expired.Done()
	p := moldau.TopicPartition{Topic: "t"}
	identity := func(p moldau.TopicPartition) moldau.TopicPartition { return p }
	for ctx, want := range map[context.Context]ident.BrokerID{canceled: 1, expired: ident.NoBroker} {
		c := newCluster(nil, 2)
		c.mu.leaders[p] = 1
		send := func(route, []moldau.TopicPartition) error { return ctx.Err() }
		err := fanOut(ctx, c, []moldau.TopicPartition{p}, identity, send)
		if got := c.Leader(p); got != want {
			t.Errorf("after %q, the leader is %d, want %d", err, got, want)
		}
	}
}
