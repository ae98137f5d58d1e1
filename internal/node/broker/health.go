package broker

import (
	"context"
	"path/filepath"
	"time"

	"github.com/moldau/moldau/internal/core/health"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/control/cluster"
	"github.com/moldau/moldau/internal/proto/ident"
)

const (
	// probeFile exists in a log directory while its disk is being probed.
	probeFile = "moldau.probe"
	// blockedClientsAfter is how long a client waits for a broker whose work has moved because its disk
	// hangs. The connection is then closed, so that the client need not wait for its own timeout.
	blockedClientsAfter = 3 * time.Second
)

// createHealth creates the monitor of this broker's disks and leaders. It is idle until the broker
// has registered.
func (b *Broker) createHealth() {
	var disks []cluster.Disk
	for _, dir := range b.config.DataDirs() {
		disks = append(disks, cluster.Disk{Dir: dir, Device: b.env.FS.FindDevice(dir)})
	}
	// Overdue lists the leaders that owe this broker a fetch response. CloseBlockedClients runs
	// while a hung disk has cost the broker its leaderships.
	b.health = cluster.NewHealth(cluster.HealthOptions{
		Env:                 b.env,
		Logger:              b.logger,
		Config:              b.dynamic,
		Metadata:            b.cluster,
		Disks:               disks,
		DiskTimer:           b.diskTimer,
		Overdue:             func() []health.Outage { return b.fetchers.Overdue() },
		TakeQuickestSync:    func(dir string) time.Duration { return b.logs.TakeQuickestSync(dir) },
		ProbeDisks:          b.probeDisks,
		Dial:                b.dialBroker,
		CloseBlockedClients: func() { b.server.CloseBlockedClients(blockedClientsAfter) },
		ReleaseWrites:       b.releaseWrites,
	})
}

// releaseWrites fails the appends that wait for replication in a partition, so that their producers
// retry. It is called while this broker is cut off from the controller, and another replica has
// probably taken over.
func (b *Broker) releaseWrites(topic ident.TopicID, index int32) {
	if p := b.partitions.Get(topic, index); p != nil {
		p.TryFailWaiters()
	}
}

// probeDisks writes, syncs and removes a small file in each log directory. Only the duration matters:
// a directory that is full or has failed is dealt with elsewhere.
func (b *Broker) probeDisks() {
	var timedFS env.FS = b.diskTimer // reports its slowest operation to the health monitor
	for _, dir := range b.config.LogDirs {
		name := filepath.Join(dir, probeFile)
		start := b.env.Clock.Now()
		if f, err := timedFS.Create(name); err == nil {
			if _, err := f.WriteAt([]byte{0}, 0); err == nil && f.Sync() == nil {
				b.logs.NoteSync(dir, b.env.Clock.Now().Sub(start))
			}
			_ = f.Close()
		}
		_ = timedFS.Remove(name) // also one that a crash has left
	}
}

// dialBroker returns nil if a broker answers on a new connection.
func (b *Broker) dialBroker(ctx context.Context, id ident.BrokerID) error {
	addr, err := b.brokers.Address(id)
	if err != nil {
		return err
	}
	conn, err := b.brokerDialer.Dial(ctx, addr, id)
	if err == nil {
		conn.Close()
	}
	return err
}
