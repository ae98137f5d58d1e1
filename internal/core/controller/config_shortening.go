package controller

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Whichever broker leads a partition applies its own defaults, and the followers delete what it has
// deleted. The checks in this file therefore resolve a config for every registered broker, with the
// settings from its file that its registration carries.

// unprotectAdvice ends the error of a request that a topic's protection forbids.
const unprotectAdvice = "first set " + config.ProtectedKey + "=false on the topic, in a request of its own"

// RegisteredLayers returns the layers from which b resolves the defaults of the config.RetentionKeys.
func RegisteredLayers(im *metadata.Image, b *metadata.Broker) config.Layers {
	l := config.Layers{
		Broker:  im.Config(brokerResource(b.ID)),
		Default: im.Config(metadata.Resource{Type: staterecord.BrokerResource}),
		Static:  map[string]string{},
	}
	for _, s := range b.Settings {
		l.Static[s.Name] = s.Value
	}
	return l
}

// Shortenings returns the configs by which a topic's retention is shorter in after than in before, on any
// broker. For a broker resource, it compares the defaults of all topics. Each key is listed once.
func Shortenings(before, after *metadata.Image, r metadata.Resource) (shortenings []config.Shortening) {
	for b := range after.Brokers() {
		from, to := RegisteredLayers(before, b), RegisteredLayers(after, b)
		compare := config.DefaultShortenings
		if r.Type == staterecord.TopicResource {
			from.Resource, to.Resource = before.Config(r), after.Config(r)
			compare = config.TopicShortenings
		}
		for _, l := range compare(from, to) {
			if !slices.ContainsFunc(shortenings, func(found config.Shortening) bool { return found.Key == l.Key }) {
				shortenings = append(shortenings, l)
			}
		}
	}
	return shortenings
}

// preview returns the image that recs would produce.
func preview(im *metadata.Image, recs []staterecord.Record) *metadata.Image {
	next, _ /* delta */ := im.Apply(im.Offset(), im.Epoch(), recs)
	return next
}

// checkOmittedRetention rejects a replacement of all configs with which a topic, or the brokers'
// default, would get a shorter retention only because the caller has not repeated a key. Tools send
// such a request to set one unrelated config.
func (a *alteration) checkOmittedRetention() *apiError {
	if a.res.Type == staterecord.TopicResource {
		if a.im.Protected(a.res.Name) && !slices.Contains(a.set, config.ProtectedKey) {
			return apiErrorf(errcode.PolicyViolation, "the request omits %s: repeat it, or %s",
				config.ProtectedKey, unprotectAdvice)
		}
		if a.env.IsEmpty != nil && a.env.IsEmpty(a.im.Topic(a.res.Name)) {
			return nil
		}
	}
	isOmission := func(r staterecord.Record) bool { return r.(*staterecord.Config).Value == nil }
	repeated := preview(a.im, slices.DeleteFunc(a.records(), isOmission))
	var omitted, lower []string
	for _, l := range Shortenings(repeated, preview(a.im, a.records()), a.res) {
		key, _, _ := strings.Cut(l.Before.Origin(), "=")
		omitted = append(omitted, l.Before.Origin())
		lower = append(lower, key+"="+l.After.Value)
	}
	if len(omitted) == 0 {
		return nil
	}
	return apiErrorf(errcode.InvalidConfig, "the request omits %s, without which records would be deleted: "+
		"include that in the request, or to delete the records, first set %s explicitly",
		strings.Join(omitted, " and "), strings.Join(lower, " and "))
}

// needsCompaction reports whether a topic must have cleanup.policy=compact. Retention would delete the
// offsets of quiet groups, for example. The brokers ignore the policy of the share groups' topic.
func needsCompaction(topic string) bool {
	return ident.IsClusterTopic(topic) && topic != ident.ShareTopic
}

// checkCompaction rejects a change that takes compaction from a topic that needs it.
func (a *alteration) checkCompaction() *apiError {
	const key = "cleanup.policy"
	if !needsCompaction(a.res.Name) || a.after[key] == a.before[key] || strings.TrimSpace(a.after[key]) == "compact" {
		return nil
	}
	return apiErrorf(errcode.PolicyViolation,
		"the cluster keeps its own state in %s, which needs %s=compact", a.res.Name, key)
}

// checkProtection rejects a change that shortens the retention of a protected topic, or which removes the
// protection together with another change. next includes the request's earlier changes, because two
// of them may be harmful only together.
func (a *alteration) checkProtection(next *metadata.Image) *apiError {
	affected := []metadata.Resource{a.res}
	switch a.res.Type {
	case staterecord.TopicResource:
		unprotects := a.im.Protected(a.res.Name) && !next.Protected(a.res.Name)
		if unprotects && len(a.records()) > 1 {
			return apiErrorf(errcode.PolicyViolation, "the topic is protected: %s", unprotectAdvice)
		}
	case staterecord.BrokerResource:
		affected = slices.Collect(a.im.Resources(staterecord.TopicResource))
	default:
		return nil
	}
	for _, topic := range affected {
		if !a.im.Protected(topic.Name) {
			continue
		}
		shortenings := Shortenings(a.im, next, topic)
		switch {
		case len(shortenings) == 0:
		case topic == a.res:
			return apiErrorf(errcode.PolicyViolation, "the topic is protected, and its %v: %s",
				shortenings[0], unprotectAdvice)
		default:
			return apiErrorf(errcode.PolicyViolation, "the topic %s is protected, and its inherited %v: "+
				"first set %s=%s on that topic",
				topic.Name, shortenings[0], shortenings[0].Key, shortenings[0].Before.Value)
		}
	}
	return nil
}

// RetentionOfFiles returns the lines of the brokers' files without which a new broker would have a
// shorter retention, by the topic config whose default they set.
func RetentionOfFiles(im *metadata.Image) map[string]string {
	lines := map[string]string{}
	for b := range im.Brokers() {
		file := RegisteredLayers(im, b)
		file.Broker = nil
		for _, l := range config.DefaultShortenings(file, config.Layers{Default: file.Default}) {
			lines[l.Key] = l.Before.Origin()
		}
	}
	return lines
}

// RetentionWarnings describes the defaults by which the broker self has a shorter retention than another.
func RetentionWarnings(im *metadata.Image, self ident.BrokerID) (warnings []string) {
	if im.Broker(self) == nil {
		return nil
	}
	own := RegisteredLayers(im, im.Broker(self))
	isReported := map[string]bool{}
	for b := range im.Brokers() {
		for _, l := range config.DefaultShortenings(RegisteredLayers(im, b), own) {
			if isReported[l.Key] {
				continue
			}
			isReported[l.Key] = true
			const builtIn = "the built-in default"
			warnings = append(warnings, fmt.Sprintf("%s comes from %s here and from %s on broker %d, so this "+
				"broker deletes records that the other keeps; give all brokers the same setting",
				l.Key, cmp.Or(l.After.Origin(), builtIn), cmp.Or(l.Before.Origin(), builtIn), b.ID))
		}
	}
	return warnings
}
