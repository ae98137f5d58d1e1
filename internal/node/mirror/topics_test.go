package mirror_test

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
)

func TestResyncKeepsTheTopicsIfTheirConfigsCannotBeRead(t *testing.T) {
	t.Parallel()
	s := newStandby(t, "authorizer.class.name="+config.StandardAuthorizer, "allow.everyone.if.no.acl.found=true")
	local := kadm.NewClient(connect(t, s.Cluster))
	before, err := local.ListTopics(t.Context(), "t")
	must(t, err)

	source := kadm.NewClient(connect(t, s.source))
	onlyRead := kadm.NewACLs().Allow("User:*").AllowHosts("*").Topics("t").
		ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpRead)
	_, err = source.CreateACLs(t.Context(), onlyRead)
	must(t, err)
	patiently.Until(t, "the source hides the configs", func() bool {
		described, err := source.DescribeTopicConfigs(t.Context(), "t")
		return err != nil || described[0].Err != nil
	})

	err = s.send(mirrorctl.Command{Action: mirrorctl.Resync, Topics: []string{"t"}})
	if err == nil || !strings.Contains(err.Error(), "DESCRIBE_CONFIGS") {
		t.Errorf("the resync has returned %v", err)
	}
	after, err := kadm.NewClient(connect(t, s.Cluster)).ListTopics(t.Context(), "t")
	must(t, err)
	if after["t"].ID != before["t"].ID {
		t.Errorf("the topic was deleted: %+v", after["t"])
	}
}
