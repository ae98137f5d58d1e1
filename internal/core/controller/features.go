package controller

import (
	"slices"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// MetadataVersionFeature is finalized in every cluster.
	MetadataVersionFeature = "metadata.version"
	// MetadataVersion is the level of a new cluster: 4.4-IV2, which Apache Kafka 4.4.0 gives a new
	// cluster too.
	MetadataVersion     = 33
	metadataVersionName = "4.4-IV2"
	// kraftVersionFeature is always 1, because voters always have directory IDs.
	kraftVersionFeature = "kraft.version"
	// elrVersionFeature is always 1, because elections rely on eligible leader replicas (KIP-966).
	elrVersionFeature = "eligible.leader.replicas.version"
	// ConstantLevel is the level of the ConstantFeatures.
	ConstantLevel = 1
	// transactionVersionFeature selects the transaction protocol. From level 2, the producer epoch
	// is bumped after every transaction and partitions are added implicitly (KIP-890, X-58).
	transactionVersionFeature = "transaction.version"
	transactionVersion        = 2
	// groupVersionFeature enables the consumer group protocol from level 1 (KIP-848).
	groupVersionFeature = "group.version"
	groupVersion        = 1
	// shareVersion is the highest level of metadata.ShareVersionFeature.
	shareVersion = 2
	// streamsVersion is the highest level of metadata.StreamsVersionFeature.
	streamsVersion = 1
)

// SupportedFeatures returns the supported features and their level ranges, sorted by name.
func SupportedFeatures() []staterecord.Feature {
	return []staterecord.Feature{
		{Name: elrVersionFeature, Min: 0, Max: ConstantLevel},
		{Name: groupVersionFeature, Min: 0, Max: groupVersion},
		{Name: kraftVersionFeature, Min: 0, Max: ConstantLevel},
		{Name: MetadataVersionFeature, Min: 7, Max: MetadataVersion}, // 7 is 3.3-IV3, as in Kafka 4
		{Name: wire.MoldauVersionFeature, Min: 0, Max: wire.MoldauVersionMax},
		{Name: metadata.ShareVersionFeature, Min: 0, Max: shareVersion},
		{Name: metadata.StreamsVersionFeature, Min: 0, Max: streamsVersion},
		{Name: transactionVersionFeature, Min: 0, Max: transactionVersion},
	}
}

// ConstantFeatures returns the features that cannot be turned off, and so have no feature record.
// Kafka's tools expect them, and name them when they finish an upgrade.
func ConstantFeatures() []string { return []string{elrVersionFeature, kraftVersionFeature} }

// Bootstrap returns the first records of a new cluster, which has every feature at its highest
// level. Unlike in Kafka, there is no cluster-level min.insync.replicas record: each broker
// registers its static value.
func Bootstrap() []staterecord.Record { return BootstrapAt(wire.MoldauVersionMax) }

// BootstrapAt is like Bootstrap for founders that support moldau.version only up to level.
func BootstrapAt(level int16) []staterecord.Record {
	return []staterecord.Record{
		&staterecord.FeatureLevel{Name: MetadataVersionFeature, Level: MetadataVersion},
		&staterecord.FeatureLevel{Name: groupVersionFeature, Level: groupVersion},
		&staterecord.FeatureLevel{Name: transactionVersionFeature, Level: transactionVersion},
		&staterecord.FeatureLevel{Name: wire.MoldauVersionFeature, Level: level},
		&staterecord.FeatureLevel{Name: metadata.ShareVersionFeature, Level: shareVersion},
		&staterecord.FeatureLevel{Name: metadata.StreamsVersionFeature, Level: streamsVersion},
	}
}

// UpdateFeatures changes finalized feature levels. It applies all updates or none (C-20).
func UpdateFeatures(
	im *metadata.Image, req *kmsg.UpdateFeaturesRequest, voters VoterVersions,
) (*kmsg.UpdateFeaturesResponse, []staterecord.Record) {
	resp := req.ResponseKind().(*kmsg.UpdateFeaturesResponse)
	var recs []staterecord.Record
	levels := map[string]int16{}
	for _, u := range req.FeatureUpdates {
		// If the request names a feature twice, the second update starts from the result of the
		// first.
		level, ok := levels[u.Feature]
		if !ok {
			level = finalizedLevel(im, u.Feature)
		}
		kind := u.UpgradeType
		if req.Version == 0 {
			kind = upgrade
			if u.AllowDowngrade {
				kind = safeDowngrade
			}
		}
		if apiErr := checkLevel(im, voters, u.Feature, level, u.MaxVersionLevel, kind); apiErr != nil {
			apiErr.writeTo(&resp.ErrorCode, &resp.ErrorMessage)
			resp.Results = nil
			return resp, nil
		}
		if u.MaxVersionLevel != level {
			recs = append(recs, &staterecord.FeatureLevel{Name: u.Feature, Level: u.MaxVersionLevel})
		}
		levels[u.Feature] = u.MaxVersionLevel
		result := kmsg.NewUpdateFeaturesResponseResult() // encoded in versions 0 and 1 only
		result.Feature = u.Feature
		if req.Version <= 1 {
			resp.Results = append(resp.Results, result)
		}
	}
	if req.ValidateOnly {
		recs = nil
	}
	return resp, recs
}

// The upgrade types of UpdateFeatures.
const (
	upgrade         = 1
	safeDowngrade   = 2
	unsafeDowngrade = 3
)

func finalizedLevel(im *metadata.Image, feature string) int16 {
	if slices.Contains(ConstantFeatures(), feature) {
		return ConstantLevel
	}
	return im.Feature(feature)
}

// checkLevel returns an error unless the feature can go from level to want. kind is the upgrade
// type.
func checkLevel(im *metadata.Image, voters VoterVersions, feature string, level, want int16, kind int8) *apiError {
	bad := func(format string, args ...any) *apiError {
		apiErr := apiErrorf(errcode.InvalidUpdateVersion, format, args...)
		apiErr.message = "nothing was changed: " + apiErr.message
		return apiErr
	}
	supported := SupportedFeatures()
	i := slices.IndexFunc(supported, func(f staterecord.Feature) bool { return f.Name == feature })
	switch {
	case i < 0:
		return bad("this cluster does not know the feature %.100q", feature)
	case want < supported[i].Min || want > supported[i].Max:
		return bad("%s cannot be %d: the controller supports %d to %d",
			feature, want, supported[i].Min, supported[i].Max)
	case feature == wire.MoldauVersionFeature && isUnreleased(want):
		return bad("%s cannot be %d: the level after %d is %d",
			feature, want, wire.MoldauVersionFirst, wire.MoldauVersionSecond)
	case kind < upgrade || kind > unsafeDowngrade:
		return bad("unknown upgrade type %d: expected 1 (upgrade), 2 (safe downgrade) or 3 (unsafe downgrade)", kind)
	case want < level && slices.Contains(ConstantFeatures(), feature):
		return bad("%s cannot be turned off", feature)
	case want < level && kind == upgrade:
		return bad("%s is at level %d; lowering it to %d requires a downgrade type", feature, level, want)
	case want > level && kind != upgrade:
		return bad("%s is at level %d; raising it to %d requires upgrade type 1", feature, level, want)
	case want < level && !canDowngrade(feature):
		return bad("%s cannot be downgraded from %d to %d: metadata would be lost", feature, level, want)
	}
	if node := nodeWithout(im, voters, feature, want); node != "" {
		return bad("%s cannot be %d: %s does not support it", feature, want, node)
	}
	return nil
}

// canDowngrade reports whether a lower level of the feature leaves all metadata readable.
func canDowngrade(feature string) bool {
	switch feature {
	case transactionVersionFeature, metadata.ShareVersionFeature, metadata.StreamsVersionFeature:
		return true
	}
	return false
}

func findFeature(features []staterecord.Feature, name string) (staterecord.Feature, bool) {
	i := slices.IndexFunc(features, func(f staterecord.Feature) bool { return f.Name == name })
	if i < 0 {
		return staterecord.Feature{}, false
	}
	return features[i], true
}
