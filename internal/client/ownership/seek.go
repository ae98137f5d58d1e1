package ownership

import (
	"context"
	"fmt"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// WarnOfSeek returns what a user must know before moving the offsets of a group, or "".
func WarnOfSeek(ctx context.Context, cl *admin.Client, group string) string {
	conflicts := FindGroupConflicts(ctx, cl, []string{group}, nil /* topics */)
	if len(conflicts) == 0 {
		return ""
	}
	return fmt.Sprintf("the offsets of %v belong to its state, so it will refuse to start. "+
		"To process its input again, run moldau streams reset %s instead; "+
		"to keep its state, run moldau streams accept %[2]s afterwards",
		conflicts[0].Owner, humanize.ShellWord(group))
}
