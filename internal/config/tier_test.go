package config

import (
	"fmt"
	"strings"
	"testing"
)

func pairs(text string) map[string]string {
	m := map[string]string{}
	for pair := range strings.FieldsSeq(text) {
		key, value, _ := strings.Cut(pair, "=")
		m[key] = value
	}
	return m
}

func TestCheckTieredTopic(t *testing.T) {
	for _, test := range []struct{ topic, broker, want string }{
		{"", "", "<nil>"},
		{"cleanup.policy=", "", "<nil>"},
		{"cleanup.policy=compact,delete", "", "compacted"},
		{"", "log.cleanup.policy=compact", "compacted"},
		{"cleanup.policy=delete", "log.cleanup.policy=compact", "<nil>"},
		{"local.retention.ms=6 retention.ms=5", "", "local.retention.ms (6) must not be larger than retention.ms (5)"},
		{"local.retention.ms=6 retention.ms=5 remote.storage.enable=false", "", "<nil>"},
		{"retention.bytes=5", "log.local.retention.bytes=-1", "local.retention.bytes must not be unlimited"},
		{"local.retention.ms=-1 retention.ms=-1", "", "<nil>"},
		{"remote.log.copy.disable=true local.retention.bytes=5", "", "remote.log.copy.disable"},
		{"remote.log.copy.disable=true local.retention.ms=5 retention.ms=5", "", "<nil>"},
		{"remote.copy.lag.ms=6 local.retention.ms=5", "", "remote.copy.lag.ms (6)"},
		{"remote.copy.lag.bytes=6 retention.bytes=5", "", "remote.copy.lag.bytes (6)"},
		{"remote.copy.lag.bytes=6 remote.copy.lag.ms=-1", "", "<nil>"},
	} {
		err := CheckTopic(Layers{
			Resource: pairs("remote.storage.enable=true " + test.topic),
			Static:   pairs(test.broker),
		})
		if !strings.Contains(fmt.Sprint(err), test.want) {
			t.Errorf("%+v: %v", test, err)
		}
	}
}

func TestResolveTier(t *testing.T) {
	topic, _ := ResolveTopic(Layers{
		Resource: pairs("remote.storage.enable=true retention.ms=9 remote.copy.lag.ms=-1"),
		Static:   pairs("log.local.retention.bytes=7 log.cleanup.policy=compact,delete"),
	})
	want := (Tier{Enabled: true, LocalRetentionMs: 9, LocalRetentionBytes: 7, CopyLagMs: 9, CopyLagBytes: 7})
	if topic.Tier != want {
		t.Errorf("got %+v, want %+v", topic.Tier, want)
	}
	if topic.CleanupPolicy != CleanupDelete {
		t.Error("a broker default makes a tiered topic compacted")
	}
}

func TestResolveRemoteStorage(t *testing.T) {
	for static, want := range map[string]string{
		"moldau.remote.storage.url=gs://bucket":                                              "<nil>",
		"moldau.remote.storage.url=abfss://logs@acme.dfs.core.windows.net":                   "<nil>",
		"moldau.remote.storage.url=abfss://logs@acme.dfs.core.windows.net?sig=secret":        "without credentials",
		"moldau.remote.storage.url=s3://bucket/prefix remote.log.storage.system.enable=true": "<nil>",
		"remote.log.storage.system.enable=true remote.log.storage.manager.class.name=a.B":    "<nil>",
		"moldau.remote.storage.url=file:///a remote.log.storage.system.enable=false":         "contradicts",
		"moldau.remote.storage.url=/a":                                                       "must be s3://",
		"moldau.remote.storage.url=s3://key:canary@b/":                                       "without credentials",
	} {
		_, err := ResolveBroker(pairs(static))
		if !strings.Contains(fmt.Sprint(err), want) || strings.Contains(fmt.Sprint(err), "canary") {
			t.Errorf("%s: %v, want %s", static, err, want)
		}
	}
}
