// Package connectorname defines the names of the topics and groups that connectors use for themselves.
// The connectors, the tools that must not damage them, and mirrors have to agree on these.
package connectorname

import (
	"slices"
	"strings"
)

// The systems that connectors read or write. Each is also the name of a command.
const (
	Postgres = "pg"
	Iceberg  = "iceberg"
	Pipe     = "pipe"     // also stands for the direction, because a pipe both reads and writes topics
	Hook     = "hook"     // likewise
	Delivery = "delivery" // likewise
)

// The directions in which a connector works.
const (
	Source = "source"
	Sink   = "sink"
)

const (
	copiesSuffix   = ".copies"
	finishedSuffix = ".finished"
	positionSuffix = ".position"
)

// StatusTopic returns the topic to which all connectors of a system report.
func StatusTopic(system string) string { return "_moldau_" + system + "_status" }

// IsStatusTopic reports whether topic is the StatusTopic of any system.
func IsStatusTopic(topic string) bool {
	systems := []string{Postgres, Iceberg, Pipe, Hook, Delivery}
	return slices.ContainsFunc(systems, func(system string) bool { return topic == StatusTopic(system) })
}

// ID returns a name that is unique in the cluster, such as moldau-pg-sink-reports. A sink shows its lag
// in the group of that name.
func ID(system, direction, name string) string {
	if system == direction {
		return "moldau-" + system + "-" + name
	}
	return "moldau-" + system + "-" + direction + "-" + name
}

// CopiesGroup returns the group in which the processes of a connector choose the active one.
func CopiesGroup(id string) string { return id + copiesSuffix }

// FinishedGroup returns the group with the offsets at which a pipe has last reached the end of its range.
func FinishedGroup(id string) string { return id + finishedSuffix }

// PositionTopic returns the topic in which a PostgreSQL source stores its state.
func PositionTopic(source string) string { return ID(Postgres, Source, source) + positionSuffix }

// ParsePositionTopic reverses PositionTopic, and returns false for any other topic.
func ParsePositionTopic(topic string) (source string, ok bool) {
	rest, hasPrefix := strings.CutPrefix(topic, ID(Postgres, Source, ""))
	source, hasSuffix := strings.CutSuffix(rest, positionSuffix)
	return source, hasPrefix && hasSuffix
}

// IsBookkeepingGroup reports whether a connector uses a group for something else than reading its input.
func IsBookkeepingGroup(group string) bool {
	_, isConnectors := ParseGroup(group)
	return isConnectors && (strings.HasSuffix(group, copiesSuffix) || strings.HasSuffix(group, finishedSuffix))
}

// ParseReadersGroup returns the name of the connector whose lag a group shows, if it has a system and a direction.
func ParseReadersGroup(system, direction, group string) (name string, ok bool) {
	name, ok = strings.CutPrefix(group, ID(system, direction, ""))
	return name, ok && !IsBookkeepingGroup(group)
}

// ParseGroup returns the name of the connector that uses a group, and false for any other group.
func ParseGroup(group string) (name string, ok bool) {
	id := strings.TrimSuffix(strings.TrimSuffix(group, copiesSuffix), finishedSuffix)
	prefixes := []string{
		ID(Postgres, Source, ""), ID(Postgres, Sink, ""), ID(Iceberg, Sink, ""),
		ID(Pipe, Pipe, ""), ID(Hook, Hook, ""), ID(Delivery, Delivery, ""),
	}
	for _, prefix := range prefixes {
		if name, ok := strings.CutPrefix(id, prefix); ok {
			return name, true
		}
	}
	return "", false
}
