package controller

import (
	"time"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
)

// An arrival is the start of a broker's process, as far as the active controller has seen it. Until
// staleUntil, a DNS cache may hold the broker's previous address.
type arrival struct {
	incarnation ident.UUID
	staleUntil  time.Duration // on Sessions.clock, which counts the controller's active time
}

// NoteArrivals records the brokers that have registered since the last call. For dnsCacheTime from
// now, clients and followers may still dial their previous addresses, so ElectPreferred leaves them
// out. Elections that a failure or an administrator asks for are not delayed.
func (s *Sessions) NoteArrivals(im *metadata.Image, dnsCacheTime time.Duration) {
	if dnsCacheTime == 0 {
		return
	}
	arrivals := make(map[ident.BrokerID]arrival, len(s.arrivals))
	for b := range im.Brokers() {
		known, ok := s.arrivals[b.ID]
		if !ok || known.incarnation != b.Incarnation {
			known = arrival{incarnation: b.Incarnation, staleUntil: s.clock + dnsCacheTime}
		}
		arrivals[b.ID] = known
	}
	s.arrivals = arrivals
}

func (s *Sessions) mayHaveStaleAddress(id ident.BrokerID) bool {
	return s.clock < s.arrivals[id].staleUntil
}
