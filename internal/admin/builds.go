package admin

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// moldauVersionFeature is a feature (KIP-584) whose finalized level says which builds can read
	// the cluster's metadata.
	moldauVersionFeature = "moldau.version"
	// checkedBuildsLevel is the first level of moldau.version whose controllers report the nodes
	// with outdated builds.
	checkedBuildsLevel = 4
)

// buildWarnings names the nodes whose builds lack the cluster's level of moldau.version. The active
// controller knows them, unless it is one of them. The survey s holds each broker's ApiVersions
// response, and the active controller's description of the quorum.
func (s *survey) buildWarnings() []string {
	level := s.finalizedMoldauVersion()
	// checksBuilds means that the controller has sent a list of such nodes, even an empty one.
	isControllerOutdated := s.quorumErr == nil && !s.quorum.checksBuilds && level >= checkedBuildsLevel
	if !isControllerOutdated {
		return s.quorum.buildWarnings
	}
	// The controller reports nothing, although every build with the cluster's level does.
	return []string{fmt.Sprintf("node %d, the active controller, runs an earlier build that may lack level %d of %s, "+
		"which the cluster uses; restart it with the current build, and check again",
		s.quorum.Leader, level, moldauVersionFeature)}
}

// finalizedMoldauVersion returns the cluster's level of moldau.version, or 0 if no broker reports one.
func (s *survey) finalizedMoldauVersion() (level int16) {
	for _, b := range s.brokers {
		if b.versions == nil {
			continue
		}
		for _, f := range b.versions.FinalizedFeatures {
			if f.Name == moldauVersionFeature {
				level = max(level, f.MaxVersionLevel)
			}
		}
	}
	return level
}

// supportedMoldauVersion returns the highest level of moldau.version that a broker supports, or 0 if
// versions is nil or lacks the feature.
func supportedMoldauVersion(versions *kmsg.ApiVersionsResponse) int16 {
	if versions == nil {
		return 0
	}
	for _, f := range versions.SupportedFeatures {
		if f.Name == moldauVersionFeature {
			return f.MaxVersion
		}
	}
	return 0
}
