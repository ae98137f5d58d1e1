package config

import (
	"slices"
	"strings"
	"time"
)

// Consumers is how the group coordinator treats groups whose members speak the consumer protocol (KIP-848).
type Consumers struct {
	Enabled              bool     // else there are classic groups alone
	Assignors            []string // on offer, the default first: uniform and range
	MembersMax           int
	Upgrade, Downgrade   bool          // whether a group may change from the classic protocol, and to it, while it is in use
	RegexRefreshInterval time.Duration // after which it is looked again which topics a regular expression matches
}

// assignorClasses are the names that Kafka takes for the assignors besides.
var assignorClasses = map[string]string{
	"uniform": "uniform", "org.apache.kafka.coordinator.group.assignor.UniformAssignor": "uniform",
	"range": "range", "org.apache.kafka.coordinator.group.assignor.RangeAssignor": "range",
}

func (r *reader) consumers() Consumers {
	c := Consumers{MembersMax: int(r.i32("group.consumer.max.size")), RegexRefreshInterval: r.ms("group.consumer.regex.refresh.interval.ms")}
	enabled := r.list("group.coordinator.rebalance.protocols")
	if !slices.Contains(enabled, "classic") {
		r.fail("group.coordinator.rebalance.protocols leaves out classic, which is always served; add it")
	}
	c.Enabled = slices.Contains(enabled, "consumer")
	for _, name := range r.list("group.consumer.assignors") {
		if assignorClasses[name] == "" {
			r.fail("group.consumer.assignors: there is no assignor %q here, only uniform and range", abbreviate(name))
			continue
		}
		c.Assignors = append(c.Assignors, assignorClasses[name])
	}
	if len(c.Assignors) == 0 {
		r.fail("group.consumer.assignors is empty: no group of consumers could assign anything")
	}
	switch strings.ToLower(r.get("group.consumer.migration.policy")) {
	case "bidirectional":
		c.Upgrade, c.Downgrade = true, true
	case "upgrade":
		c.Upgrade = true
	case "downgrade":
		c.Downgrade = true
	}
	return c
}

// Group is the configuration of one group as far as it has an effect.
type Group struct {
	SessionTimeout     time.Duration // of a consumer
	HeartbeatInterval  time.Duration // that it is asked for
	AssignmentInterval time.Duration // the shortest between two assignments
}

// ResolveGroup reads the configuration of a group of consumers out of what is set for it (l.Resource) and the broker's layers. What is
// set for it stays within the bounds that the broker has for all groups, also where these were set later (C-35).
func ResolveGroup(l Layers) Group {
	r, bounds := reader{layers: l, scope: ScopeGroup}, reader{layers: l, scope: ScopeBroker}
	bounded := func(key string) time.Duration {
		value := r.ms("consumer." + key)
		if _, set := l.Resource["consumer."+key]; !set {
			return value
		}
		return min(max(value, bounds.ms("group.consumer.min."+key)), bounds.ms("group.consumer.max."+key))
	}
	return Group{
		SessionTimeout: bounded("session.timeout.ms"), HeartbeatInterval: bounded("heartbeat.interval.ms"),
		AssignmentInterval: bounded("assignment.interval.ms"),
	}
}
