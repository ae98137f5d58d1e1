package logmanager

import (
	"maps"
	"slices"

	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/proto/ident"
)

// PreviousEpoch returns the broker epoch of the previous run if none of its writes can have been
// lost, and otherwise -1. The controller lets such a broker remain an eligible leader replica
// (KIP-966). It is meaningful after Load.
//
// No write is lost if all directories were shut down cleanly, or if only the process was killed: no
// directory had failed and the operating system, with its page cache, is still the same.
func (lm *Manager) PreviousEpoch() ident.BrokerEpoch {
	if lm.LostPower() {
		return -1
	}
	return lm.previousRun.epoch
}

// SyncedLogs returns the logs that have kept their acknowledged records through a power loss. It is
// meaningful after Load.
func (lm *Manager) SyncedLogs() controller.SyncedLogs {
	if !lm.LostPower() || lm.previousRun.epoch < 0 {
		return controller.SyncedLogs{}
	}
	topics := maps.Clone(lm.dirs[0].previousRun.syncedTopics)
	maps.DeleteFunc(topics, func(id ident.TopicID, _ bool) bool {
		return slices.ContainsFunc(lm.dirs, func(d *logDir) bool { return !d.previousRun.syncedTopics[id] })
	})
	return controller.SyncedLogs{Epoch: lm.previousRun.epoch, Topics: topics}
}

// findPreviousEpoch returns the broker epoch of the previous run, or -1 unless all directories agree
// on it and on whether that run ended cleanly.
func (lm *Manager) findPreviousEpoch() ident.BrokerEpoch {
	if len(lm.unopened) > 0 { // a directory could not be opened
		return -1
	}
	epoch := ident.BrokerEpoch(-1)
	for i, d := range lm.dirs {
		own := lm.previousRun.takenMarkers[d] // from its clean shutdown marker
		if !d.previousRun.clean {
			own = d.ReadBrokerEpoch()
		}
		agrees := own == epoch && d.previousRun.clean == lm.dirs[0].previousRun.clean
		if i > 0 && !agrees {
			return -1
		}
		epoch = own
	}
	return epoch
}

// recordEpoch writes to each directory the epoch that the next start reports if this run does not end
// cleanly. -1 removes it. The directories must agree, so a failure matters only if all of them keep
// their old epoch.
func (lm *Manager) recordEpoch(epoch ident.BrokerEpoch) {
	for _, d := range lm.dirs {
		if err := d.WriteBrokerEpoch(lm.env.FS, epoch); err != nil {
			lm.logger.Warn("failed to update the broker epoch file", "directory", d.path, "error", err)
		}
	}
}
