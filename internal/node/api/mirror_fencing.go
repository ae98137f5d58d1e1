package api

import (
	"fmt"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/wire"
)

// The task of a mirror copies group offsets and configs from another cluster, as a client of this
// one, and produces its progress to a topic. Its client ID has an epoch, and a write with an
// outdated one is not executed (docs/internals/mirrors.md). The task may have been paused and replaced, or the
// request may have been delayed until the operator has ended the mirroring and moved the clients to
// this cluster.

// isUnforwardedMirrorWrite reports whether the task writes with requests of this key that do not go
// to the controller. changeMetadata checks those that do.
func isUnforwardedMirrorWrite(key wire.Key) bool {
	switch key {
	case wire.Produce, wire.OffsetCommit, wire.OffsetDelete, wire.DeleteGroups,
		wire.AlterShareGroupOffsets, wire.DeleteShareGroupOffsets:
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
		closed := c.PrepareToBlock() // sends the buffered responses, and tells when the connection closes
		// The client of the schema registry fetches all metadata that the controller has committed,
		// not only the schemas.
		im, err := h.Registry.Current(server.ContextUntil(closed))
		if err == nil {
			err = checkMirrorEpoch(im, c.ClientID)
		}
		if err != nil {
			return server.CloseConnection(fmt.Errorf("request %s is not executed: %w", c.Key, err))
		}
		return handle(h, c)
	}
}

// checkMirrorEpoch returns an error if the client is the task of a mirror, with an outdated epoch.
func checkMirrorEpoch(im *metadata.Image, clientID string) error {
	task, isTask := mirrorctl.ParseTaskID(clientID)
	if isTask && im.IsMirrorTaskFenced(task.Mirror, task.Epoch) {
		return fmt.Errorf("epoch %d of the task of mirror %.100q has ended", task.Epoch, task.Mirror)
	}
	return nil
}
