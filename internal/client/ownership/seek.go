package ownership

import (
	"context"
	"fmt"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// WarnOfSeek returns what a user must know before moving the offsets of a group, or "".
func WarnOfSeek(ctx context.Context, cl *admin.Client, group string) string {
	if queue.IsRedriveGroup(group) {
		return "these offsets say which dead letters of a queue have been redriven: the next redrive skips those " +
			"before the new offsets, and runs the later ones, also if they have succeeded since"
	}
	conflicts := FindGroupConflicts(ctx, cl, []string{group}, nil /* topics */)
	if len(conflicts) == 0 {
		return ""
	}
	return fmt.Sprintf("any state of %v will no longer fit its offsets, "+
		"and with Moldau's library it then refuses to start. "+
		"To process its input again, run moldau streams reset %s instead; "+
		"to keep its state, run moldau streams accept %[2]s afterwards",
		conflicts[0].Owner, humanize.ShellWord(group))
}
