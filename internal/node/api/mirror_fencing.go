package api

import (
	"fmt"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/wire"
)

// The task of a mirror copies group offsets and configs from another cluster, as a client of this one. Its
// client ID has an epoch, and a write with an outdated one is not executed (ADR 0081). The task may have been
// paused and replaced, or the request may have been delayed until after a promotion.

// isUnforwardedTaskWrite reports whether a task writes with requests of this key that do not go to the
// controller. changeMetadata checks those that do.
func isUnforwardedTaskWrite(key wire.Key) bool {
	switch key {
	case wire.Produce, wire.OffsetCommit, wire.OffsetDelete, wire.AlterShareGroupOffsets, wire.DeleteShareGroupOffsets:
		return true
	}
	return false
}

// fenceMirrorTasks returns a handler that closes the connection of an outdated task, and passes all other
// requests to handle. It asks the controller, because this broker may have been paused together with the task.
func fenceMirrorTasks(handle handler) handler {
	return func(h *Handlers, c *server.Call) server.Pending {
		if _, isTask := mirrorctl.ParseTaskID(c.ClientID); !isTask {
			return handle(h, c)
		}
		im, err := h.Registry.Current(server.ContextUntil(c.PrepareToBlock()))
		if err == nil {
			err = checkTaskEpoch(im, c.ClientID)
		}
		if err != nil {
			return server.CloseConnection(fmt.Errorf("request %s is not executed: %w", c.Key, err))
		}
		return handle(h, c)
	}
}

// checkTaskEpoch returns an error if the client is the task of a mirror, with an outdated epoch.
func checkTaskEpoch(im *metadata.Image, clientID string) error {
	task, isTask := mirrorctl.ParseTaskID(clientID)
	if isTask && im.IsMirrorTaskFenced(task.Mirror, task.Epoch) {
		return fmt.Errorf("epoch %d of the task of mirror %.100q has ended", task.Epoch, task.Mirror)
	}
	return nil
}
