package admin

import (
	"cmp"
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The upgrade types of UpdateFeatures.
const (
	featureUpgrade       = 1
	featureSafeDowngrade = 2
)

// FeatureUpdate sets the finalized level of a feature (KIP-584).
type FeatureUpdate struct {
	Feature
	AllowDowngrade bool // if it loses no metadata
	DryRun         bool // the controller only validates the update
}

// UpdateFeature applies an update. The controller rejects a level that a node does not support.
func (cl *Client) UpdateFeature(ctx context.Context, u FeatureUpdate) error {
	update := kmsg.NewUpdateFeaturesRequestFeatureUpdate()
	update.Feature = u.Name
	update.MaxVersionLevel = u.Level
	update.UpgradeType = featureUpgrade
	if u.AllowDowngrade {
		update.UpgradeType = featureSafeDowngrade
	}
	req := kmsg.NewPtrUpdateFeaturesRequest()
	req.FeatureUpdates = append(req.FeatureUpdates, update)
	// ValidateOnly and UpgradeType need version 1 (Kafka 3.3). Earlier brokers have no feature to
	// update.
	req.ValidateOnly = u.DryRun
	return cl.updateFeatures(ctx, req, fmt.Sprintf("set %s to %d", u.Name, u.Level))
}

// updateFeatures sends req, which action describes. Unlike kadm, it keeps the controller's message,
// which names the node that lacks a level.
func (cl *Client) updateFeatures(ctx context.Context, req *kmsg.UpdateFeaturesRequest, action string) error {
	req.TimeoutMillis = cl.timeoutMillis
	resp, err := req.RequestWith(ctx, cl.Kafka)
	if err != nil {
		return Translate(err)
	}
	code, message := resp.ErrorCode, resp.ErrorMessage
	if code == 0 && len(resp.Results) > 0 { // before version 2, each update has its own result
		code, message = resp.Results[0].ErrorCode, resp.Results[0].ErrorMessage
	}
	if cause := kerr.TypedErrorForCode(code); cause != nil {
		reason := *cmp.Or(message, &cause.Description)
		return &Error{
			Message: fmt.Sprintf("cannot %s: %s (%s)", action, reason, cause.Message),
			Hint:    "show the levels and each node's build with: moldau cluster info",
			Err:     cause,
		}
	}
	// Wait until every live broker has applied the change, because the next request may go to any.
	cl.AwaitPropagation(ctx)
	return nil
}
