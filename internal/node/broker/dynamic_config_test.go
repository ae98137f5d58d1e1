package broker

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// Dynamic changes to security and quota configs that the broker does not enforce are rejected.
// Per-listener connection limits are accepted and take effect.
func TestDynamicConfigRejectsUnenforcedProtections(t *testing.T) {
	b, _ := start(t, t.TempDir(), "listener.name.plaintext.max.connections=50")
	admin := kadm.NewClient(client(t, b))
	for _, c := range []struct {
		key, value string
		want       error
	}{
		{"listener.name.plaintext.ssl.client.auth", "required", kerr.InvalidRequest},
		{"listener.name.plaintext.principal.builder.class", "a.B", kerr.InvalidRequest},
		{"cordoned.log.dirs", "/not/a/log/dir", kerr.InvalidRequest},
		{"quota.producer.default", "1024", kerr.InvalidRequest},
		{"listener.name.other.max.connections", "5", kerr.InvalidRequest},
		{"listener.name.plaintext.max.connections", "many", kerr.InvalidRequest},
		{"listener.name.plaintext.max.connections", "60", nil},
		{"listener.name.plaintext.max.connection.creation.rate", "70", nil},
	} {
		configs := []kadm.AlterConfig{{Name: c.key, Value: &c.value}}
		resp, err := admin.AlterBrokerConfigs(t.Context(), configs, 1)
		if err != nil || !errors.Is(resp[0].Err, c.want) {
			t.Errorf("IncrementalAlterConfigs %s=%s: %v, %v; want %v", c.key, c.value, resp, err, c.want)
		}
		resp, err = admin.ValidateAlterBrokerConfigsState(t.Context(), configs, 1)
		if err != nil || !errors.Is(resp[0].Err, c.want) {
			t.Errorf("AlterConfigs %s=%s: %v, %v; want %v", c.key, c.value, resp, err, c.want)
		}
	}
	l := connectionLimits(b.liveConfig())
	if l.ListenerConnections["PLAINTEXT"] != 60 || l.ListenerConnectionRate["PLAINTEXT"] != 70 {
		t.Errorf("the limits are %+v, want 60 connections and 70 per second", l)
	}
}
