package status

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/node/logmanager"
	"github.com/moldau/moldau/internal/proto/ident"
)

func (e *endpoints) ready(w http.ResponseWriter, _ *http.Request) {
	writeCheckResult(w, "ready", e.notReadyReasons())
}

// notReadyReasons returns the reasons why the node is not ready.
//
// A restarted broker is ready once it has rejoined its ISRs, so that a rolling restart may stop the
// next node. After it has been reported as ready, a follower that falls behind no longer counts:
// the broker still leads other partitions, and clients must be able to reach it.
func (e *endpoints) notReadyReasons() []string {
	src := e.Source
	switch src.Stage() {
	case Starting:
		return startingReasons(e.Waiting)
	case Stopping:
		return []string{"stopping"}
	}
	all := src.Partitions()
	open := 0
	for _, p := range all {
		if !p.Loading() {
			open++
		}
	}
	if open < len(all) {
		return []string{fmt.Sprintf("recovering: %d of %d partitions are open%s",
			open, len(all), formatRecovery(src.Recovery()))}
	}
	if self := src.Image().Broker(src.Self()); self != nil && self.Fenced {
		return []string{"fenced: the active controller has not received this broker's heartbeats"}
	}
	if reason := e.sicknessReason(); reason != "" {
		return []string{reason}
	}
	if e.caughtUp.Load() {
		return nil
	}
	if n, example := countCatchingUp(src); n > 0 {
		return []string{fmt.Sprintf("catching up: %d of %d replicas are not in sync yet, for example %s",
			n, len(all), example)}
	}
	e.caughtUp.Store(true)
	return nil
}

// countCatchingUp counts the local replicas that are out of sync and can catch up. It omits replicas
// without a leader, because the leader may be a node that only starts once this one is ready. It
// also omits offline replicas and those that a reassignment is adding.
func countCatchingUp(src Source) (n int, example moldau.TopicPartition) {
	im, self := src.Image(), src.Self()
	for _, p := range src.Partitions() {
		meta := partitionMetadata(im, p)
		if meta == nil || im.Leader(meta) == ident.NoBroker || p.IsOffline() || !meta.HasReplica(self) ||
			slices.Contains(meta.ISR, self) || slices.Contains(meta.ReassignmentAndELR().Adding, self) {
			continue
		}
		n, example = n+1, p.Name
	}
	return n, example
}

// formatRecovery describes the progress of log recovery. It returns "" if no bytes have been read.
func formatRecovery(r logmanager.RecoveryStatus) string {
	done := r.Read
	for _, u := range r.Active {
		done += u.Done
	}
	if done == 0 {
		return ""
	}
	text := fmt.Sprintf(", %s verified", mebibytes(done))
	for i, u := range r.Active {
		if i == listedRecoveriesMax {
			return text + fmt.Sprintf(" and of %d more logs", len(r.Active)-i)
		}
		sep := ", "
		if i == 0 {
			sep = "; now "
		}
		text += fmt.Sprintf("%s%s of %s of %s", sep, mebibytes(u.Done), mebibytes(u.Total), u.Partition)
	}
	return text
}

// listedRecoveriesMax is the number of recovering logs that /readyz lists.
const listedRecoveriesMax = 3

func mebibytes(n int64) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }
