package ownership

import (
	"context"
	"fmt"
	"slices"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/connectorname"
)

// WarnOfSeek returns what a user must know before making changes to the offsets of a group, or "".
func WarnOfSeek(ctx context.Context, cl *admin.Client, group string, changes []admin.OffsetChange) string {
	isUnmoved := func(c admin.OffsetChange) bool { return c.Before != nil && *c.Before == c.After }
	isForward := func(c admin.OffsetChange) bool { return c.Before != nil && *c.Before < c.After }
	mayWantRerun := slices.ContainsFunc(changes, isUnmoved) && !slices.ContainsFunc(changes, isForward)
	if mayWantRerun && cl.IsShareGroup(ctx, group) {
		return "a queue starts at its first unfinished job, such as one that waits for a retry. Where that offset " +
			"stays, no finished job runs again; to rerun those, move the queue to the end, and then back"
	}
	pipe, isPipe := connectorname.ParseReadersGroup(connectorname.Pipe, connectorname.Pipe, group)
	isBackward := func(c admin.OffsetChange) bool { return c.Before != nil && *c.Before > c.After }
	if isPipe && slices.ContainsFunc(changes, isBackward) {
		return fmt.Sprintf("the pipe %s will write the records after the new offsets to its destination again", pipe)
	}
	if queue.IsRedriveGroup(group) {
		return "these offsets say which dead letters of a queue have been redriven: the next redrive skips those " +
			"before the new offsets, and runs the later ones, also if they have succeeded since"
	}
	if !mayHaveGroups(ctx, cl) {
		return ""
	}
	conflicts := findApplicationConflicts(ctx, cl, []string{group}, nil /* topics */)
	if len(conflicts) == 0 {
		return ""
	}
	return fmt.Sprintf("any state of %v will no longer fit its offsets, "+
		"and with Moldau's library it then refuses to start. "+
		"To process its input again, run moldau streams reset %s instead; "+
		"to keep its state, run moldau streams accept %[2]s afterwards",
		conflicts[0].Owner, humanize.ShellWord(group))
}
