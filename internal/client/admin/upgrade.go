package admin

import (
	"context"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/wire"
)

// UpgradeNote is for a cluster whose brokers all run a release that has not been finalized.
const UpgradeNote = "the upgrade can still be undone; enable its new features with: moldau cluster finalize-upgrade"

// FeatureRise is the change of one feature when an upgrade is finalized.
type FeatureRise struct {
	Name string `json:"name"`
	From int16  `json:"from"`
	To   int16  `json:"to"`
}

// PlanFinalization returns the features that are below the levels of the newest release among the
// brokers. It fails if another node does not support these levels.
func (cl *Client) PlanFinalization(ctx context.Context) ([]FeatureRise, error) {
	s, err := cl.survey(ctx)
	if err != nil {
		return nil, err
	}
	defer s.close()
	newest := s.newestVersions()
	if newest == nil {
		return nil, &Error{
			Message: "no Moldau broker has reported its features",
			Hint:    "show the brokers with: moldau cluster info",
		}
	}
	rises := []FeatureRise{}
	for _, f := range newest.SupportedFeatures {
		if level := finalizedLevel(newest, f.Name); level < f.MaxVersion {
			rises = append(rises, FeatureRise{Name: f.Name, From: level, To: f.MaxVersion})
		}
	}
	return rises, cl.raiseFeatures(ctx, rises, true /* validateOnly */)
}

// FinalizeUpgrade applies all rises or none, and waits until the live brokers know of them.
func (cl *Client) FinalizeUpgrade(ctx context.Context, rises []FeatureRise) error {
	return cl.raiseFeatures(ctx, rises, false /* validateOnly */)
}

func (cl *Client) raiseFeatures(ctx context.Context, rises []FeatureRise, validateOnly bool) error {
	if len(rises) == 0 {
		return nil
	}
	req := kmsg.NewPtrUpdateFeaturesRequest()
	req.ValidateOnly = validateOnly
	for _, r := range rises {
		req.FeatureUpdates = append(req.FeatureUpdates, kmsg.UpdateFeaturesRequestFeatureUpdate{
			Feature:         r.Name,
			MaxVersionLevel: r.To,
			UpgradeType:     featureUpgrade,
		})
	}
	return cl.updateFeatures(ctx, req, "finalize the upgrade")
}

// newestVersions returns the versions of a broker with the newest release, or nil if none is Moldau.
func (s *survey) newestVersions() (newest *kmsg.ApiVersionsResponse) {
	for _, b := range s.brokers {
		if supportedMoldauVersion(b.versions) > supportedMoldauVersion(newest) {
			newest = b.versions
		}
	}
	return newest
}

// upgradeNotes names the brokers that run an earlier release than the others.
func (s *survey) upgradeNotes() []string {
	var behind []string
	newest := supportedMoldauVersion(s.newestVersions())
	for _, b := range s.brokers {
		if b.versions != nil && supportedMoldauVersion(b.versions) < newest {
			behind = append(behind, strconv.Itoa(int(b.ID)))
		}
	}
	if len(behind) == 0 {
		return nil
	}
	return []string{"the upgrade is unfinished: an earlier release runs on " + countAndName("broker", behind)}
}

// awaitsFinalizing reports whether every broker supports a higher level of moldau.version than the
// cluster's. The other features do not count, because an operator may have lowered them on purpose.
func (s *survey) awaitsFinalizing() bool {
	isAtItsLimit := func(b surveyedBroker) bool {
		return supportedMoldauVersion(b.versions) <= finalizedLevel(b.versions, wire.MoldauVersionFeature)
	}
	return len(s.brokers) > 0 && !slices.ContainsFunc(s.brokers, isAtItsLimit)
}

// finalizedLevel returns the cluster's level of a feature, or 0 if versions is nil or lacks it.
func finalizedLevel(versions *kmsg.ApiVersionsResponse, feature string) int16 {
	if versions == nil {
		return 0
	}
	for _, f := range versions.FinalizedFeatures {
		if f.Name == feature {
			return f.MaxVersionLevel
		}
	}
	return 0
}

// supportedMoldauVersion returns the highest level of moldau.version that a broker supports, or 0 if
// versions is nil or lacks the feature.
func supportedMoldauVersion(versions *kmsg.ApiVersionsResponse) int16 {
	if versions == nil {
		return 0
	}
	for _, f := range versions.SupportedFeatures {
		if f.Name == wire.MoldauVersionFeature {
			return f.MaxVersion
		}
	}
	return 0
}
