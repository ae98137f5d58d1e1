package backup

import (
	"errors"
	"fmt"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
)

// ErrCluster means that the data belongs to a cluster of several brokers. One broker may lack
// partitions or their latest records, and nothing pauses the transaction markers of the others
// (ADR 0021).
var ErrCluster = errors.New("cannot back up a cluster of more than one broker, because the copy of one broker " +
	"would be incomplete; stop all nodes and copy their directories, or mirror the topics to another cluster")

// checkSingleBroker returns ErrCluster if any broker other than self is registered or has a
// replica.
func checkSingleBroker(im *metadata.Image, self moldau.BrokerID) error {
	for b := range im.Brokers() {
		if b.ID != self {
			return fmt.Errorf("broker %d is registered besides node %d: %w", b.ID, self, ErrCluster)
		}
	}
	for t := range im.Topics() {
		for i, p := range t.Partitions {
			if slices.ContainsFunc(p.Replicas, func(id moldau.BrokerID) bool { return id != self }) {
				return fmt.Errorf("%s-%d has replicas on brokers %v: %w", t.Name, i, p.Replicas, ErrCluster)
			}
		}
	}
	return nil
}
