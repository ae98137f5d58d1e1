package api

import (
	"encoding/json"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/proto/wire"
)

// changeMirror changes the metadata of a mirror, which copies topics from another cluster. It runs
// on the active controller. encoded is a wire.MirrorChange in JSON, from a private tagged field of
// UpdateFeatures. The caller has checked that the client has ALTER on the cluster.
func (h *Handlers) changeMirror(c *server.Call, encoded []byte) server.Pending {
	resp := kmsg.NewPtrUpdateFeaturesResponse()
	var change wire.MirrorChange
	if err := json.Unmarshal(encoded, &change); err != nil {
		resp.ErrorCode = int16(errcode.InvalidRequest)
		resp.ErrorMessage = messagef("the change of a mirror is malformed: %.200v", err)
		return respondNow(resp, c.Version)
	}
	env, now := h.controllerEnv(), h.Env.ClusterClock().Now()
	return changeMetadata(h, c, func(head *metadata.Image) (*kmsg.UpdateFeaturesResponse, []schema.Record) {
		result, recs := controller.ChangeMirror(head, &change, env, now)
		encoded, _ := json.Marshal(result) // cannot fail for this type
		resp.UnknownTags.Set(wire.MirrorChangeTag, encoded)
		return resp, recs
	})
}
