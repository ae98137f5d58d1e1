package controller

import (
	"slices"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// MetadataVersionFeature is finalized in every cluster.
	MetadataVersionFeature = "metadata.version"
	// MetadataVersion is the level of a new cluster: 4.4-IV2, which Apache Kafka 4.4.0 gives a new
	// cluster too.
	MetadataVersion = 33
	// KRaftVersionFeature has no feature record. It is always 1, because voters always have
	// directory IDs.
	KRaftVersionFeature = "kraft.version"
	KRaftVersion        = 1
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
	// moldauVersionFeature versions Moldau's own rules for writing and replaying metadata. At level 1,
	// partitions can have followers. At level 2, the log can hold ACLs, SCRAM credentials and quotas.
	// At level 3, it can hold remote logs. At level 4, the objects of a topic can belong to another
	// cluster. At level 5, it can hold the schema registry. At level 6, it can hold mirrors and
	// delegation tokens. A release that lacks the finalized level cannot register.
	moldauVersionFeature   = "moldau.version"
	moldauFollowersVersion = 1
	moldauSecurityVersion  = 2
	moldauTieringVersion   = 3
	moldauOwnershipVersion = 4
	moldauRegistryVersion  = 5
	moldauVersion6         = 6 // mirrors and delegation tokens
)

// SupportedFeatures returns the supported features and their level ranges, sorted by name.
// eligible.leader.replicas.version is absent because it cannot be turned off.
func SupportedFeatures() []schema.Feature {
	return []schema.Feature{
		{Name: groupVersionFeature, Min: 0, Max: groupVersion},
		{Name: KRaftVersionFeature, Min: 0, Max: KRaftVersion},
		{Name: MetadataVersionFeature, Min: 7, Max: MetadataVersion}, // 7 is 3.3-IV3, as in Kafka 4
		{Name: moldauVersionFeature, Min: 0, Max: wire.MoldauVersionMax},
		{Name: metadata.ShareVersionFeature, Min: 0, Max: shareVersion},
		{Name: metadata.StreamsVersionFeature, Min: 0, Max: streamsVersion},
		{Name: transactionVersionFeature, Min: 0, Max: transactionVersion},
	}
}

// Bootstrap returns the first records of a new cluster. Unlisted features are at level 0. Unlike
// in Kafka, there is no cluster-level min.insync.replicas record: each broker registers its
// static value.
func Bootstrap() []schema.Record {
	return []schema.Record{
		&schema.FeatureLevel{Name: MetadataVersionFeature, Level: MetadataVersion},
		&schema.FeatureLevel{Name: groupVersionFeature, Level: groupVersion},
		&schema.FeatureLevel{Name: transactionVersionFeature, Level: transactionVersion},
		&schema.FeatureLevel{Name: moldauVersionFeature, Level: moldauFollowersVersion},
		&schema.FeatureLevel{Name: metadata.ShareVersionFeature, Level: shareVersion},
		&schema.FeatureLevel{Name: metadata.StreamsVersionFeature, Level: streamsVersion},
	}
}

// Upgrade returns the bootstrap feature records that a cluster created by an older release lacks,
// once all nodes support them. It keeps any level that was set explicitly, including
// level 0.
func Upgrade(im *metadata.Image, voters VoterVersions) (recs []schema.Record) {
	for _, r := range Bootstrap() {
		f := r.(*schema.FeatureLevel)
		if f.Name == moldauVersionFeature && im.BrokerCount() < 2 {
			continue // level 1 is only for followers, so a single node does not need it
		}
		// nodeWithout returns a broker or a voter that does not support the level, or nil.
		if !im.HasFeatureLevel(f.Name) && nodeWithout(im, voters, f.Name, f.Level) == nil {
			recs = append(recs, f)
		}
	}
	return recs
}

// SecurityLevel returns the record that must precede the first ACL, SCRAM credential or quota. A
// cluster that has none of them stays at the lower level, so older releases can still run it.
func SecurityLevel() schema.Record {
	return &schema.FeatureLevel{Name: moldauVersionFeature, Level: moldauSecurityVersion}
}

// tieringLevel returns the record that must precede the first tiered topic. Like SecurityLevel, it is
// only written when it is needed.
func tieringLevel() schema.Record {
	return &schema.FeatureLevel{Name: moldauVersionFeature, Level: moldauTieringVersion}
}

// checkSecurityRecords returns an error while a node cannot read ACLs, SCRAM
// credentials and quotas.
func checkSecurityRecords(im *metadata.Image, voters VoterVersions) *apiError {
	node := nodeWithout(im, voters, moldauVersionFeature, moldauSecurityVersion)
	if node != nil && im.Feature(moldauVersionFeature) < moldauSecurityVersion {
		return apiErrorf(errcode.UnsupportedVersion,
			"%s runs a release without ACLs, SCRAM users and quotas: %s", node, node.remedy())
	}
	return nil
}

// withSecurityRecords returns recs, preceded by SecurityLevel if they are the first to need it.
func withSecurityRecords(im *metadata.Image, recs []schema.Record) []schema.Record {
	if len(recs) == 0 || im.Feature(moldauVersionFeature) >= moldauSecurityVersion {
		return recs
	}
	return append([]schema.Record{SecurityLevel()}, recs...)
}

// checkNodesSupport returns an error while a node cannot read the records of a level of
// moldau.version. what names their subject in the plural, such as "mirrors".
func checkNodesSupport(im *metadata.Image, voters VoterVersions, level int16, what string) *apiError {
	node := nodeWithout(im, voters, moldauVersionFeature, level)
	if node != nil && im.Feature(moldauVersionFeature) < level {
		return apiErrorf(errcode.UnsupportedVersion, "%s runs a release without %s: %s", node, what, node.remedy())
	}
	return nil
}

// withLevel returns recs, preceded by a level of moldau.version if they are the first to need it.
func withLevel(im *metadata.Image, level int16, recs []schema.Record) []schema.Record {
	if len(recs) == 0 || im.Feature(moldauVersionFeature) >= level {
		return recs
	}
	return append([]schema.Record{&schema.FeatureLevel{Name: moldauVersionFeature, Level: level}}, recs...)
}

// UpdateFeatures changes finalized feature levels. It applies all updates or none (C-20).
func UpdateFeatures(
	im *metadata.Image, req *kmsg.UpdateFeaturesRequest, voters VoterVersions,
) (*kmsg.UpdateFeaturesResponse, []schema.Record) {
	resp := req.ResponseKind().(*kmsg.UpdateFeaturesResponse)
	var recs []schema.Record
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
			recs = append(recs, &schema.FeatureLevel{Name: u.Feature, Level: u.MaxVersionLevel})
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
	if feature == KRaftVersionFeature {
		return KRaftVersion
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
	i := slices.IndexFunc(supported, func(f schema.Feature) bool { return f.Name == feature })
	switch {
	case i < 0:
		return bad("this cluster does not know the feature %.100q", feature)
	case want < supported[i].Min || want > supported[i].Max:
		return bad("%s cannot be %d: the controller supports %d to %d",
			feature, want, supported[i].Min, supported[i].Max)
	case kind < upgrade || kind > unsafeDowngrade:
		return bad("unknown upgrade type %d: expected 1 (upgrade), 2 (safe downgrade) or 3 (unsafe downgrade)", kind)
	case want < level && kind == upgrade:
		return bad("%s is at level %d; lowering it to %d requires a downgrade type", feature, level, want)
	case want > level && kind != upgrade:
		return bad("%s is at level %d; raising it to %d requires upgrade type 1", feature, level, want)
	case want < level && !canDowngrade(feature):
		return bad("%s cannot be downgraded from %d to %d: metadata would be lost", feature, level, want)
	}
	if node := nodeWithout(im, voters, feature, want); node != nil {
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

func findFeature(features []schema.Feature, name string) (schema.Feature, bool) {
	i := slices.IndexFunc(features, func(f schema.Feature) bool { return f.Name == name })
	if i < 0 {
		return schema.Feature{}, false
	}
	return features[i], true
}
