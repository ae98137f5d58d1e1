package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/kit/humanize"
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
		encoded, _ := json.Marshal(chunk) // cannot fail for this type
		// The request only carries the tagged field, so it names no topics.
		req := &kmsg.DescribeLogDirsRequest{Topics: []kmsg.DescribeLogDirsRequestTopic{}}
		req.UnknownTags.Set(wire.PermissionsTag, encoded)
		resp, err := req.RequestWith(ctx, cl.seed())
		if err == nil {
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
		if err != nil {
			return nil, Translate(err)
		}
		var allowed []bool
		err = json.Unmarshal(wire.TaggedField(&resp.UnknownTags, wire.PermissionsTag), &allowed)
		if err != nil || len(allowed) != len(chunk) {
			return nil, fmt.Errorf("the broker has not answered for %s",
				humanize.Plural(int64(len(chunk)), "permission"))
		}
		for i, p := range chunk {
			granted[p] = allowed[i]
		}
	}
	return granted, nil
}
