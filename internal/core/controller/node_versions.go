package controller

import (
	"fmt"
	"maps"
	"slices"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// VoterVersions holds the highest level of moldau.version that each voter of the metadata quorum
// supports. A dedicated controller has no registration, so this comes from its Hello, the first request
// of each connection between nodes. A voter is absent if it has not connected to this node since this
// node's start.
type VoterVersions map[ident.BrokerID]int16

// nodeWithout names a registered broker or a voter that lacks a feature level, or returns "".
// Voters announce only moldau.version.
func nodeWithout(im *metadata.Image, voters VoterVersions, feature string, level int16) string {
	for b := range im.Brokers() {
		if f, ok := findFeature(b.Features, feature); !ok || level < f.Min || level > f.Max {
			return fmt.Sprint("broker ", b.ID)
		}
	}
	if feature != wire.MoldauVersionFeature {
		return ""
	}
	for _, id := range slices.Sorted(maps.Keys(voters)) {
		if voters[id] < level {
			return fmt.Sprint("controller ", id)
		}
	}
	return ""
}

// isUnreleased reports whether a level of moldau.version belongs to no release.
func isUnreleased(level int16) bool {
	return level > wire.MoldauVersionFirst && level < wire.MoldauVersionSecond
}

// CheckSupported returns an error if the metadata was finalized by a later release, or by a build that
// was none. The node must then stop, because it would ignore the rules of that level. A broker's
// registration is rejected too, but a dedicated controller has none.
func CheckSupported(im *metadata.Image) error {
	level := im.Feature(wire.MoldauVersionFeature)
	if isUnreleased(level) {
		return fmt.Errorf("unsupported format: the cluster is at level %d of %s, which no release supports; "+
			"use the build that wrote it", level, wire.MoldauVersionFeature)
	}
	if level <= wire.MoldauVersionMax {
		return nil
	}
	return fmt.Errorf("unsupported format: the cluster is at level %d of %s, but this release supports only up to "+
		"level %d; use a release that supports level %[1]d",
		level, wire.MoldauVersionFeature, wire.MoldauVersionMax)
}
