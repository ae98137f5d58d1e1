package pipe

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/connector"
)

func TestUnknownConfigsAreRetriedOrNeedAnACL(t *testing.T) {
	topic := kadm.TopicDetail{Topic: "in", AuthorizedOperations: []kadm.ACLOperation{kadm.OpRead}}
	if err := checkAnswered(topic, admin.RecordRules{}); err != nil {
		t.Errorf("without the permission: %v", err)
	}
	topic.AuthorizedOperations = append(topic.AuthorizedOperations, kadm.OpDescribeConfigs)
	if err := checkAnswered(topic, admin.RecordRules{}); err == nil || connector.IsPermanent(err) {
		t.Errorf("without an answer: %v", err)
	}
	err := modeNeed{isNeeded: true, undescribed: "in"}.refusal("out")
	if !connector.IsPermanent(err) || !strings.Contains(hintOf(err), "DESCRIBE_CONFIGS") {
		t.Errorf("the refusal is %v, with the hint %q", err, hintOf(err))
	}
}
