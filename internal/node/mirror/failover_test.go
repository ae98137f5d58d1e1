package mirror_test

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/testkit/cluster"
)

// Without CLUSTER_ACTION the source gives no snapshot, as during a long first copy.
func TestFailoverBeforeTheFirstSnapshotNeedsConsent(t *testing.T) {
	t.Parallel()
	source := startCluster(t, cluster.Options{Topics: []cluster.Topic{{Name: "t", Partitions: 1}}, Configs: withACLs})
	onlyDescribe := kadm.NewACLs().Allow("User:*").AllowHosts("*").Clusters().
		ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpDescribe)
	_, err := kadm.NewClient(connect(t, source)).CreateACLs(t.Context(), onlyDescribe)
	must(t, err)
	s := startStandby(t, source)
	local := kadm.NewClient(connect(t, s.Cluster))
	s.syncUntil("the topic is copied", func() bool {
		topics, _ := local.ListTopics(t.Context())
		return topics.Has("t")
	})

	err = s.send(mirrorctl.Command{Action: mirrorctl.Failover})
	if err == nil || !strings.HasSuffix(err.Error(), "moldau mirror failover m --allow-inconsistent --yes") {
		t.Fatalf("the failover returns %v", err)
	}
	must(t, s.send(mirrorctl.Command{Action: mirrorctl.Failover, Inconsistent: true}))
}
