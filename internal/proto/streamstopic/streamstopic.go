// Package streamstopic recognizes the internal topics of a streams application by their names. The
// streams library and the tools that reset or describe an application must agree on them.
package streamstopic

import (
	"regexp"
	"strings"
)

// internalSuffix matches what follows the application ID in the name of a streams application's
// internal topic. Besides changelogs and repartition topics, there are the subscription topics of
// foreign-key joins. Pending topics exist only in Moldau. If a join's stream passes through a
// repartition topic back to the table's task, the join must not see the table's later updates, so
// it reads a delayed view of the table (docs/internals/tables.md). The task sends itself a marker through the
// pending topic for each update, and the view shows the update at the latest when the marker
// returns.
var internalSuffix = regexp.MustCompile(`^-.+-(changelog|repartition|pending-topic|` +
	`subscription-(registration|response)-topic|SUBSCRIPTION-(REGISTRATION|RESPONSE)-\d{10}-topic)$`)

// IsInternal reports whether topic is named like an internal topic of a streams application. The
// topics of an application "orders-v2" also match "orders", so the name alone does not justify
// deleting one.
func IsInternal(application, topic string) bool {
	suffix, ok := strings.CutPrefix(topic, application)
	return ok && internalSuffix.MatchString(suffix)
}

// IsRoutineTrim reports whether a client that trims a topic looks like an application that deletes the
// records that it no longer needs. In Go and Java, those are in repartition topics. The Go library also
// trims the changelogs of windows, with the application ID as its client ID.
func IsRoutineTrim(clientID, topic string) bool {
	if strings.HasSuffix(topic, "-changelog") {
		return IsInternal(clientID, topic)
	}
	shortestID, _, _ := strings.Cut(topic, "-")
	return IsInternal(shortestID, topic)
}

// generatedName matches the start of a name that Kafka Streams has generated for an operator, after the
// application ID. Such a name is assumed to follow the whole ID, and to be no part of any ID.
var generatedName = regexp.MustCompile(`^-(KSTREAM|KTABLE|COGROUPKSTREAM)-[A-Z-]+-\d{10}-`)

// IsNamedByJava reports whether Kafka Streams has generated the name of an internal topic of application.
func IsNamedByJava(application, topic string) bool {
	return generatedName.MatchString(strings.TrimPrefix(topic, application))
}

// FitsOnly reports whether topic is named like an internal topic of application, and of no other.
func FitsOnly(application, topic string) bool {
	if !IsInternal(application, topic) {
		return false
	}
	if generatedName.MatchString(topic[len(application):]) {
		return true
	}
	return len(PossibleIDs(topic)) == 1
}

// FitsLonger reports whether an internal topic of application could also be one of a longer ID.
func FitsLonger(application, topic string) bool {
	ids := PossibleIDs(topic)
	return len(ids) > 0 && len(ids[len(ids)-1]) > len(application)
}

// PossibleIDs returns the application IDs that could have an internal topic of this name, shortest first.
func PossibleIDs(topic string) (ids []string) {
	for length := 1; length < len(topic); length++ {
		if topic[length] == '-' && IsInternal(topic[:length], topic) {
			ids = append(ids, topic[:length])
		}
	}
	return ids
}
