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
	lag := admin.Lag{Records: topic.LagRecords, IsLowerBound: topic.LagUnknown}
	for _, p := range topic.Partitions {
		lag.DeletedUnread += PartitionLag(topic, p).DeletedUnread
	}
	return &lag
}

// PartitionLag returns the lag in a partition of a topic. If the topic's lag is only a lower bound, so is that of each
// partition that is not known to be current.
func PartitionLag(topic mirrorctl.TopicReport, p wire.MirrorPartitionStatus) admin.Lag {
	isCopying := p.SourceEnd >= 0 && p.Problem == "" && p.Stopped == ""
	lag := admin.Lag{Records: p.LagRecords, IsLowerBound: !isCopying || (topic.LagUnknown && p.LagSeconds > 0)}
	for _, skipped := range p.Skipped {
		lag.DeletedUnread += int64(skipped.End - skipped.Start)
	}
	return lag
}

// TotalLag returns the lag of a mirror.
func TotalLag(r mirrorctl.Report) admin.Lag {
	total := admin.Lag{IsLowerBound: r.LagUnknown}
	for _, topic := range r.Topics {
		if lag := LagOf(topic); lag != nil {
			total.Add(*lag)
		}
	}
	return total
}
