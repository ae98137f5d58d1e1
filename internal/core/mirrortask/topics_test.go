package mirrortask

import (
	"maps"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

func TestInheritedConfigIsSetOnlyWhileTheDefaultDiffers(t *testing.T) {
	source := []SourceConfig{
		{Name: "cleanup.policy", Value: "delete"},
		{Name: "retention.bytes", Value: "-1", IsSetOnTopic: true},
		{Name: "retention.ms", Value: "2592000000"},
		{Name: "segment.ms", Value: "1000"},
	}
	topics := map[string]TopicSettings{"a": {Configs: source}, "b": {Configs: source}}
	var local map[string]string
	for _, step := range []struct {
		static, want map[string]string
		advice       string
	}{
		{
			want:   map[string]string{"retention.bytes": "-1", "retention.ms": "2592000000"},
			advice: "log.retention.ms=2592000000",
		},
		{
			static: map[string]string{"log.retention.hours": "720"},
			want:   map[string]string{"retention.bytes": "-1"},
		},
		{
			static: map[string]string{"log.retention.hours": "720", "log.cleanup.policy": "compact"},
			want:   map[string]string{"retention.bytes": "-1", "cleanup.policy": "delete"},
			advice: "log.cleanup.policy=delete would also delete",
		},
	} {
		defaults := []config.Layers{{Static: map[string]string{"log.retention.hours": "720"}}, {Static: step.static}}
		local = TopicConfigs(source, local, defaults, false /* withSchemas */)
		if !maps.Equal(local, step.want) {
			t.Errorf("with %v, the copy has %v, want %v", step.static, local, step.want)
		}
		got := TopicDifferences(topics, topics, defaults)
		if len(got) != min(len(step.advice), 1) || !strings.Contains(strings.Join(got, ""), step.advice) {
			t.Errorf("with %v, the differences are %q, want %q", step.static, got, step.advice)
		}
	}
}

func TestLocalQueueIsRecognizedBeforeTheCopyExists(t *testing.T) {
	im, _ := metadata.Empty().Apply(0, 0, []staterecord.Record{
		&staterecord.Topic{Name: "own", ID: ident.TopicID{1}},
		&staterecord.Config{
			ResourceType: staterecord.GroupResource,
			ResourceName: "jobs",
			Name:         "moldau.queue.topics",
			Value:        new("own"),
		},
	})
	for pattern, want := range map[string]bool{"jobs": true, "orders": false} {
		selected, err := NewFilter([]string{pattern})
		got := IsOtherQueue(im, "jobs", Positions{{Topic: "jobs"}: {}}.Pack(), nil /* mirrored */, selected)
		if err != nil || got != want {
			t.Errorf("with the pattern %s: got %t, %v", pattern, got, err)
		}
	}
}

func TestSyncingMoreThanTheSourceIsNoDifference(t *testing.T) {
	with := func(value string) map[string]TopicSettings {
		return map[string]TopicSettings{"t": {Configs: []SourceConfig{{Name: "flush.messages", Value: value}}}}
	}
	if got := TopicDifferences(with("9223372036854775807"), with("1"), nil); len(got) > 0 {
		t.Errorf("the differences are %q", got)
	}
	if got := TopicDifferences(with("1"), with("1000"), nil); len(got) != 1 {
		t.Errorf("the differences are %q", got)
	}
}
