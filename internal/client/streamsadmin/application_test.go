package streamsadmin

import (
	"testing"
)

// A reset deletes the internal topics by their names, so it must know every kind.
func TestTopicKind(t *testing.T) {
	for topic, want := range map[string]string{
		"app-counts-changelog":                          "changelog",
		"app-join-pending-changelog":                    "changelog",
		"app-counts-repartition":                        "repartition",
		"app-join-pending-topic":                        "repartition",
		"app-join-2-pending-topic":                      "repartition",
		"app-join-subscription-registration-topic":      "repartition",
		"app-FK-SUBSCRIPTION-RESPONSE-0000000014-topic": "repartition",
		"app-pending-topic":                             "input",
		"other-join-pending-topic":                      "input",
	} {
		if got := topicKind("app", topic); got != want {
			t.Errorf("%s is of the kind %s, want %s", topic, got, want)
		}
	}
}
