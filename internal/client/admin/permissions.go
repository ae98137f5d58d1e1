package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/wire"
)

// CheckPermissions asks the first bootstrap broker which of the permissions this client has. A
// permission can ask about any resource of a type instead of a named one, but at most
// wire.AnyNamePermissionsMax different ones may do so. Apache Kafka does not support the request.
func (cl *Client) CheckPermissions(
	ctx context.Context, permissions []wire.Permission,
) (map[wire.Permission]bool, error) {
	// The keys of granted also serve to find the duplicates.
	granted := map[wire.Permission]bool{}
	var distinct []wire.Permission
	for _, p := range permissions {
		if _, isKnown := granted[p]; !isKnown {
			granted[p] = false
			distinct = append(distinct, p)
		}
	}
	for chunk := range slices.Chunk(distinct, wire.PermissionsMax) {
		allowed, err := Call(ctx, cl.seed(), adminop.CheckPermissions, chunk, noTopic)
		if err != nil {
			return nil, err
		}
		if len(allowed) != len(chunk) {
			return nil, fmt.Errorf("the broker has not answered for %s",
				humanize.Plural(int64(len(chunk)), "permission"))
		}
		for i, p := range chunk {
			granted[p] = allowed[i]
		}
	}
	return granted, nil
}

// checkMayDelete returns the error of a denied DELETE on one of the topics or groups. It returns nil if the
// broker does not say, because a real deletion is authorized anyway.
func (cl *Client) checkMayDelete(ctx context.Context, resource access.Resource, names ...string) error {
	var needed []wire.Permission
	for _, name := range names {
		needed = append(needed, deletePermission(resource, name))
	}
	granted, err := cl.CheckPermissions(ctx, needed)
	i := slices.IndexFunc(needed, func(p wire.Permission) bool { return !granted[p] })
	switch {
	case err != nil || i < 0:
		return nil //nolint:nilerr // see above
	case resource == access.Group:
		return GroupError(names[i], kerr.GroupAuthorizationFailed)
	}
	return TranslateError(kerr.TopicAuthorizationFailed, names[i], "DELETE permission is required")
}

func deletePermission(resource access.Resource, name string) wire.Permission {
	return wire.Permission{Operation: int8(access.Delete), Resource: int8(resource), Name: name}
}

// isDeniedSomeTopics reports whether this client is known to lack DESCRIBE on the wildcard for topics.
func (cl *Client) isDeniedSomeTopics(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, cl.allowForDistance(probeTimeout))
	defer cancel()
	all := wire.Permission{Operation: int8(access.Describe), Resource: int8(access.Topic), Name: access.Wildcard}
	granted, err := cl.CheckPermissions(ctx, []wire.Permission{all})
	return err == nil && !granted[all]
}
