package mirrorctl

import (
	"strconv"
	"strings"
)

const taskClientPrefix = "moldau-task-"

// TaskID identifies the task of a mirror in one of its epochs (ADR 0081). The task sends it as its client ID,
// because not all of its requests have tagged fields.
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
