package queue

import (
	"testing"

	"github.com/moldau/moldau/internal/client/admin"
)

func TestDefaultBackoffMaxCoversTheBackoffOfAnExistingGroup(t *testing.T) {
	own := admin.ConfigEntry{Key: backoffKey, Value: new("600000"), Source: admin.SourceGroup}
	missing, err := Spec{Name: "q", DeadLetterTopic: "dlq.q"}.missingConfigs([]admin.ConfigEntry{own})
	if err != nil {
		t.Fatal(err)
	}
	if got := *missing[backoffMaxKey]; got != "600000" {
		t.Errorf("the limit is %s ms", got)
	}
}

func TestEmptyConfigOfAQueueIsKept(t *testing.T) {
	q := ParseConfigs("q", map[string]string{topicsKey: "q", "other": ""})
	if _, isKept := q.Other["other"]; !isKept {
		t.Errorf("the other configs are %v", q.Other)
	}
}
