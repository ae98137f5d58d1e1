package admin

import (
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestActiveControllerOfAnEarlierBuildIsNamed(t *testing.T) {
	for level, want := range map[int16]bool{3: false, 4: true} {
		versions := kmsg.NewPtrApiVersionsResponse()
		versions.FinalizedFeatures = []kmsg.ApiVersionsResponseFinalizedFeature{
			{Name: moldauVersionFeature, MaxVersionLevel: level},
		}
		untagged := kmsg.NewPtrDescribeQuorumResponse()
		untagged.Topics = []kmsg.DescribeQuorumResponseTopic{
			{Partitions: []kmsg.DescribeQuorumResponseTopicPartition{{LeaderID: 2}}},
		}
		s := survey{brokers: []surveyedBroker{{}, {versions: versions}}, quorum: newQuorum(untagged)}
		got := strings.Join(s.buildWarnings(), "\n")
		if strings.HasPrefix(got, "node 2, the active controller") != want {
			t.Errorf("at level %d, the warnings are %q", level, got)
		}
	}
}

func TestAttachErrorNamesDifferentBuilds(t *testing.T) {
	for message, want := range map[string]bool{
		"the request to attach remote logs is malformed": true, // as earlier builds send it
		"a page is missing": false,
	} {
		err := attachError(kerr.InvalidRequest, "t", message)
		if strings.Contains(err.Error(), "different builds") != want || !errors.Is(err, kerr.InvalidRequest) {
			t.Errorf("%q becomes %v", message, err)
		}
	}
}
