package demo

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/node/broker"
)

// Brokers is the size of the demo's cluster.
const Brokers = 3

// cluster is a set of broker processes.
type cluster struct {
	fail    func(error) // called if a broker exits unexpectedly
	brokers []*brokerProcess
}

type brokerProcess struct {
	*process // the child process
	settings []string
	ready    chan struct{} // closed once info is set
	info     broker.Info   // its node ID and addresses, which it prints when it is ready
}

// start starts one broker for each list of settings and waits until all are ready. The caller must
// call stop, even after an error.
func (c *cluster) start(ctx context.Context, settings [][]string) error {
	for _, s := range settings {
		b, err := c.startBroker(s)
		if err != nil {
			return err
		}
		c.brokers = append(c.brokers, b)
	}
	return c.awaitReady(ctx)
}

func (c *cluster) startBroker(settings []string) (b *brokerProcess, err error) {
	b = &brokerProcess{settings: settings, ready: make(chan struct{})}
	stdout, w := io.Pipe()
	if b.process, err = startProcess("a broker", w, c.fail, append([]string{"broker"}, settings...)...); err != nil {
		return nil, err
	}
	go func() { // exits with the process
		<-b.exited
		_ = w.Close()
	}()
	go func() { // exits when w is closed
		// The broker prints only its info here. If it exits before that, c.fail reports it.
		if json.NewDecoder(stdout).Decode(&b.info) == nil {
			close(b.ready)
		}
		_, _ = io.Copy(io.Discard, stdout)
	}()
	return b, nil
}

func (c *cluster) awaitReady(ctx context.Context) error {
	for _, b := range c.brokers {
		select {
		case <-b.ready:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// killLeader kills the broker that leads partition 0 of the demo's input topic, which has topicID,
// and returns its index.
func (c *cluster) killLeader(ctx context.Context, client *kgo.Client, topicID [16]byte) (int, error) {
	leader, err := awaitLeader(ctx, client, topicID)
	if err != nil {
		return 0, err
	}
	for i, b := range c.brokers {
		if b.info.NodeID == leader {
			b.kill()
			return i, nil
		}
	}
	return 0, fmt.Errorf("broker %d leads %s but is not part of the demo", leader, Topic)
}

// restart starts a killed broker again and waits until it is ready.
func (c *cluster) restart(ctx context.Context, i int) error {
	b, err := c.startBroker(c.brokers[i].settings)
	if err != nil {
		return err
	}
	c.brokers[i] = b
	return c.awaitReady(ctx)
}

func (c *cluster) stop() {
	var wg sync.WaitGroup
	for _, b := range c.brokers {
		wg.Go(b.stop)
	}
	wg.Wait()
}

// addresses returns the host:port of every broker.
func (c *cluster) addresses() (all []string) {
	for _, b := range c.brokers {
		all = append(all, b.info.Bootstrap)
	}
	return all
}
