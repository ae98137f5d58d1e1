package broker

import "github.com/moldau/moldau/internal/node/snapshot"

// newSnapshotServer creates the server of the snapshots that the mirrors of other clusters ask for.
func (b *Broker) newSnapshotServer() *snapshot.Server {
	return snapshot.NewServer(snapshot.Options{
		Env:          b.env,
		Self:         b.config.NodeID,
		Image:        b.cluster.Image,
		CurrentImage: b.registryClient.Current,
		Partitions:   b.partitions,
		Markers:      b.markers,
		Transactions: b.transactions,
		Groups:       b.groups,
		Request:      b.requestNode,
	})
}
