package broker

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestSASLSettingsChangeAtRunTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const plainLine = "listener.name.plaintext.plain." + plainJAAS
		c := startCluster(t, 1, saslConfigs(plainLine+`user_old="secret";`)...)
		client := c.client(kgo.SASL(scramLogin("admin", "admin-secret")))
		for _, step := range []struct{ setting, rejection string }{
			{"sasl.kerberos.min.time.before.relogin=1", ""},
			{"sasl.login.refresh.window.factor=0.5", ""},
			{"sasl.kerberos.principal.to.local.rules=DEFAULT", ""},
			{plainLine + `user_new="secret";`, ""},
			{"listener.name.plaintext.sasl.enabled.mechanisms=SCRAM-SHA-512,PLAIN", ""},
			{"listener.name.plaintext.sasl.enabled.mechanisms=MD5", "unknown SASL mechanism"},
			{scramJAAS + `username="node" password="other";`, "own login would change"},
		} {
			key, value, _ := strings.Cut(step.setting, "=")
			resp, err := kadm.NewClient(client).AlterBrokerConfigs(c.context(),
				[]kadm.AlterConfig{{Name: key, Value: &value}}, 1)
			if err != nil {
				t.Fatal(err)
			}
			if (resp[0].Err == nil) != (step.rejection == "") || !strings.Contains(resp[0].ErrMessage, step.rejection) {
				t.Errorf("%s: %v: %s", key, resp[0].Err, resp[0].ErrMessage)
			}
		}
		client.Close()
		time.Sleep(2 * reloadInterval)
		for range 2 {
			c.expectLogin(1, plainLogin("old", "secret"), false)
			c.expectLogin(1, plainLogin("new", "secret"), true)
			c.stop(1)
			c.start(1)
		}
	})
}

// The static settings admit a user whom the dynamic ones have removed.
func TestLoginsAreRefusedIfDynamicSettingsFailAtTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const plainLine = "listener.name.plaintext.plain." + plainJAAS
		c := startCluster(t, 1, saslConfigs(plainLine+`user_old="secret";`)...)
		var changes []kadm.AlterConfig
		for _, setting := range []string{
			plainLine + `user_new="secret";`,
			scramJAAS + `username="node" password="node-secret";`,
		} {
			key, value, _ := strings.Cut(setting, "=")
			changes = append(changes, kadm.AlterConfig{Name: key, Value: &value})
		}
		client := c.client(kgo.SASL(scramLogin("admin", "admin-secret")))
		resp, err := kadm.NewClient(client).AlterBrokerConfigs(c.context(), changes, 1)
		if err != nil || resp[0].Err != nil {
			t.Fatal(resp, err)
		}
		client.Close()
		restartWith := func(nodePassword string) {
			c.stop(1)
			c.node(1).config = append(c.node(1).config, scramJAAS+`username="node" password="`+nodePassword+`";`)
			c.start(1)
		}

		restartWith("changed") // the dynamic settings would now change the node's own login
		for range 2 {
			c.expectLogin(1, plainLogin("old", "secret"), false)
			c.expectLogin(1, plainLogin("new", "secret"), false)
			time.Sleep(2 * reloadInterval)
		}
		if warnings := strings.Join(c.broker(1).warnings(), "\n"); !strings.Contains(warnings, "not in effect") {
			t.Errorf("the warnings are %q", warnings)
		}
		restartWith("node-secret")
		c.expectLogin(1, plainLogin("new", "secret"), true)
	})
}
