package broker

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestLostRetentionConfigIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		c.createTopic("t", 1, 3, "retention.ms=3600000")
		keepForever := func() {
			change := []kadm.AlterConfig{{Name: "retention.ms", Value: kmsg.StringPtr("-1")}}
			if _, err := kadm.NewClient(c.client()).AlterTopicConfigs(c.context(), change, "t"); err != nil {
				t.Fatal(err)
			}
		}
		isReported := func() bool {
			isAdvice := func(w string) bool { return strings.HasSuffix(w, "topic alter t -c retention.ms=-1") }
			return slices.ContainsFunc(c.broker(1).warnings(), isAdvice)
		}
		c.loseHistory(func() {
			keepForever()
			c.createTopic("later", 1, 2) // node 1 learns that the change is committed
		})
		c.start(1)
		c.await("the lost config is reported", isReported)
		keepForever()
		c.await("the report has ended", func() bool { return !isReported() })
	})
}
