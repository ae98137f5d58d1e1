package streamsadmin

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/client/admin"
)

func TestSelectApplications(t *testing.T) {
	groups := []admin.GroupSummary{
		{Name: "app", State: "Empty", Type: "classic"},
		{Name: "app-two", State: "Stable", Type: "classic"},
		{Name: "billing", State: "Empty", Type: "classic"},
		{Name: "java", State: "Stable", Type: "classic"},
		{Name: "kip1071", State: "Stable", Type: "streams"},
		{Name: "kip848", State: "Stable", Type: "consumer"},
		{Name: "plain", State: "Stable", Type: "classic"},
	}
	described := kadm.DescribedGroups{
		"app-two": {Protocol: protocolMoldau},
		"java":    {Protocol: protocolKafka},
		"plain":   {Protocol: "range"},
	}
	topics := []string{"app-counts-changelog", "app-by-word-repartition", "app-two-counts-changelog", "billing-events",
		"plain-a-changelog", "kip848-a-changelog", "deleted-a-changelog"}
	want := []Summary{
		{Name: "app", State: "Empty", InternalTopics: 2},
		{Name: "app-two", State: "Stable", Library: "moldau", InternalTopics: 1},
		{Name: "java", State: "Stable", Library: "kafka"},
		{Name: "kip1071", State: "Stable", Library: "kafka"},
	}
	if got := selectApplications(groups, described, topics, Survey{}); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
