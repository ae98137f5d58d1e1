package mirroradmin

import (
	"slices"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// StateOf returns the state of a topic: detached, stopped, or else that of the metadata, such as mirroring.
func StateOf(topic mirrorctl.TopicReport) string {
	switch {
	case topic.Detached != "":
		return "detached"
	case slices.ContainsFunc(topic.Partitions, func(p wire.MirrorPartitionStatus) bool { return p.Stopped != "" }):
		return "stopped"
	}
	return string(topic.State)
}

// LagOf returns the lag of a topic, or nil if it is no longer copied.
func LagOf(topic mirrorctl.TopicReport) *admin.Lag {
	if topic.State == staterecord.Promoted || topic.Detached != "" {
		return nil
	}
	return &admin.Lag{Records: topic.LagRecords, IsLowerBound: topic.LagUnknown}
}

// TotalLag returns the lag of a mirror.
func TotalLag(r mirrorctl.Report) admin.Lag {
	return admin.Lag{Records: r.LagRecords, IsLowerBound: r.LagUnknown}
}
