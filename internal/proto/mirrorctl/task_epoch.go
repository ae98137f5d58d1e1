package mirrorctl

import (
	"strconv"
	"strings"
)

const taskClientPrefix = "moldau-task-"

// TaskID identifies the task of a mirror in one of its epochs. A mirror copies topics from another
// cluster, and its task writes their configs and their groups' offsets as a client. The task raises
// the epoch when it starts, before it changes the state of topics, and after a request without a
// response. Brokers refuse earlier epochs, so a delayed write cannot take effect later (docs/internals/mirrors.md).
//
// The task sends the TaskID as its client ID, because not all of its requests have tagged fields.
type TaskID struct {
	Mirror string
	Epoch  int64
}

// ClientID returns the client ID that stands for id.
func (id TaskID) ClientID() string {
	return taskClientPrefix + strconv.FormatInt(id.Epoch, 10) + "-of-mirror-" + id.Mirror
}

// ParseTaskID returns the task that a client ID stands for, and false for any other client.
func ParseTaskID(clientID string) (TaskID, bool) {
	rest, hasPrefix := strings.CutPrefix(clientID, taskClientPrefix)
	if !hasPrefix {
		return TaskID{}, false
	}
	number, mirror, hasMirror := strings.Cut(rest, "-of-mirror-")
	epoch, err := strconv.ParseInt(number, 10, 64)
	return TaskID{Mirror: mirror, Epoch: epoch}, hasMirror && err == nil
}
