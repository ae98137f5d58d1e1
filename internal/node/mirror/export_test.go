package mirror

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kgo"
)

// ListGroups returns the errors with which a mirror lists all groups of a cluster.
func ListGroups(ctx context.Context, client *kgo.Client) error {
	r := groupReader{client: client, cluster: "the source"}
	r.list(ctx, func(string) bool { return true }, nil /* expected */)
	return errors.Join(r.errs...)
}
