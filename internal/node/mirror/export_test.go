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

// ReadSourceConfigs serves the tests that start a cluster, which cannot be in this package.
func ReadSourceConfigs(ctx context.Context, client *kgo.Client, names ...string) (map[string]map[string]string, error) {
	source := &sourceCluster{client: client}
	return source.readConfigs(ctx, names)
}
