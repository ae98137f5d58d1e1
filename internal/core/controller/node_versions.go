package controller

import (
	"fmt"
	"maps"
	"slices"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
)

// VoterVersions holds the highest level of moldau.version that each voter of the metadata quorum
// supports. A dedicated controller has no registration, so this comes from its Hello, the first request
// of each connection between nodes. A voter is absent if it has not connected to this node since this
// node's start. nil suits a cluster that is not running.
type VoterVersions map[ident.BrokerID]int16

// outdatedNode is a node whose release lacks a feature level.
type outdatedNode struct {
	id       ident.BrokerID
	isBroker bool
}

func (n *outdatedNode) String() string {
	if n.isBroker {
		return fmt.Sprint("broker ", n.id)
	}
	return fmt.Sprint("controller ", n.id)
}

// remedy tells an operator how to make the level available.
func (n *outdatedNode) remedy() string {
	if n.isBroker {
		return "upgrade or unregister it first"
	}
	return "upgrade it first"
}

// nodeWithout returns a registered broker or a voter that does not support a feature level, or nil.
// Voters announce only moldau.version.
func nodeWithout(im *metadata.Image, voters VoterVersions, feature string, level int16) *outdatedNode {
	for b := range im.Brokers() {
		if f, ok := findFeature(b.Features, feature); !ok || level < f.Min || level > f.Max {
			return &outdatedNode{id: b.ID, isBroker: true}
		}
	}
	if feature != moldauVersionFeature {
		return nil
	}
	for _, id := range slices.Sorted(maps.Keys(voters)) {
		if voters[id] < level {
			return &outdatedNode{id: id}
		}
	}
	return nil
}

// SupportsLevel reports whether a node's build supports the cluster's level of moldau.version.
// announced is the level in its Hello. A node without that support must not become the active
// controller, because it would ignore the rules of the level. It can exist because it was down while
// the level was raised.
func SupportsLevel(im *metadata.Image, announced int16) bool {
	// Builds announce their level since level 3. One that announces none is taken to support the
	// level before that.
	const unannouncedLevel = moldauSecurityVersion // 2
	supported := max(announced, unannouncedLevel)
	return im.Feature(moldauVersionFeature) <= supported
}

// OutdatedNodeWarning describes a node that runs although its build lacks the cluster's level of
// moldau.version. announced is the level in its Hello. The result is empty for any other node.
func OutdatedNodeWarning(im *metadata.Image, id ident.BrokerID, announced int16) string {
	if SupportsLevel(im, announced) {
		return ""
	}
	return fmt.Sprintf("node %d was started with a build that lacks level %d of %s, which the cluster uses; "+
		"restart it with the current build", id, im.Feature(moldauVersionFeature), moldauVersionFeature)
}
