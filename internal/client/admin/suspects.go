package admin

import (
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/wire"
)

// disabledBrokers has the brokers that cannot serve their replicas, each with what is wrong with it.
type disabledBrokers struct {
	wholly map[int32]string
	partly []wire.Suspect // one of their disks works
}

// of returns the brokers that cannot serve their replica of p.
func (d disabledBrokers) of(p kadm.PartitionDetail) map[int32]string {
	disabled := d.wholly
	for _, s := range d.partly {
		if slices.Contains(s.Replicas[p.Topic], p.Partition) {
			disabled = maps.Clone(disabled)
			disabled[s.Broker] = s.Disability
		}
	}
	return disabled
}

// suspectProblems returns a sentence for each suspect: a broker that is not down, but that the
// active controller regards as unhealthy, or whose disk hangs. disabled includes the brokers that are down.
func (s *survey) suspectProblems(ctx context.Context) (problems []string, disabled disabledBrokers) {
	disabled.wholly = make(map[int32]string)
	maps.Copy(disabled.wholly, s.down)
	suspects := make(map[int32]wire.Suspect)
	brokers := s.responding()
	for i, report := range collectReports(ctx, s.client, brokers, adminop.ListSuspects) {
		for _, suspect := range report {
			_, known := suspects[suspect.Broker]
			// A broker's report about itself wins. It may know that its disk hangs, where the
			// controller only knows that the broker does not respond to it.
			isOwn := suspect.Broker == brokers[i]
			if (isOwn || !known) && s.down[suspect.Broker] == "" {
				suspects[suspect.Broker] = suspect
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(suspects)) {
		problems = append(problems, suspects[id].Message)
		// Disability completes "broker N …" if the broker cannot serve its replicas.
		switch suspect := suspects[id]; {
		case suspect.Replicas != nil:
			disabled.partly = append(disabled.partly, suspect)
		case suspect.Disability != "":
			disabled.wholly[id] = suspect.Disability
		}
	}
	return problems, disabled
}
