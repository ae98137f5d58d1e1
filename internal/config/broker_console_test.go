package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestConsoleListener(t *testing.T) {
	const two = "listeners=A://:1,B://:2 inter.broker.listener.name=B listener.security.protocol.map="
	const mutual = " listener.name.a.ssl.client.auth=required"
	for settings, want := range map[string]string{
		"":                                "PLAINTEXT",
		two + "A:PLAINTEXT,B:SSL":         "B",
		two + "A:SASL_SSL,B:SASL_SSL":     "A",
		two + "A:PLAINTEXT,B:SASL_SSL":    "B",
		two + "A:SSL,B:SSL" + mutual:      "no listener on which users can log in",
		two + "A:SASL_SSL,B:SSL" + mutual: "no listener on which users can log in",

		two + "A:SSL,B:SSL moldau.console.listener.name=a" + mutual: "requires a client certificate",
		two + "A:SSL,B:SSL moldau.console.listener.name=b" + mutual: "B",

		"authorizer.class.name=" + StandardAuthorizer:            "no listener on which users can log in",
		"moldau.http.listener=:9644":                             "PLAINTEXT",
		"moldau.http.listener=:9644 listeners=PLAINTEXT://:9092": "PLAINTEXT",
		"moldau.console.listener.name=other":                     "is not among",
		"moldau.http.allowed.hosts=example.com:443":              "without scheme and port",
		"moldau.console.schema.registry.url=http://u:p@host":     "without credentials",
	} {
		static := map[string]string{}
		for setting := range strings.FieldsSeq(settings) {
			key, value, _ := strings.Cut(setting, "=")
			static[key] = value
		}
		b, err := ResolveBroker(static)
		reason := b.Console.Unavailable
		if err != nil {
			reason = err.Error()
		}
		isReason := strings.Contains(want, " ")
		if (isReason && (!strings.Contains(reason, want) || b.Console.Listener != "")) ||
			(!isReason && b.Console.Listener != want) {
			t.Errorf("%s: got the listener %q and %q, want %q", settings, b.Console.Listener, reason, want)
		}
	}
}

func TestConsoleOnTheNetwork(t *testing.T) {
	const open = "moldau.http.listener=:9644 "
	const secured = "listeners=SASL_SSL://:1 inter.broker.listener.name=SASL_SSL "
	const two = open + "inter.broker.listener.name=SSL listeners=SSL://:1,"
	for settings, want := range map[string]string{
		"listeners=PLAINTEXT://:1":               "",
		open:                                     "has no login",
		open + "listeners=PLAINTEXT://:1":        consoleListenerKey + "=PLAINTEXT",
		open + consoleListenerKey + "=PLAINTEXT": "",

		secured:        "",
		open + secured: httpProtocolKey,
		open + secured + consoleListenerKey + "=SASL_SSL": httpProtocolKey,
		open + secured + httpProtocolKey + "=SSL":         "",
		open + secured + httpProtocolKey + "=PLAINTEXT":   "",

		two + "SASL_PLAINTEXT://:2":          "",
		two + "SASL_PLAINTEXT://127.0.0.1:2": httpProtocolKey,
	} {
		static := map[string]string{}
		for setting := range strings.FieldsSeq(settings) {
			key, value, _ := strings.Cut(setting, "=")
			static[key] = value
		}
		b, err := ResolveBroker(static)
		if got := b.Console.OnlyLocal; err != nil || !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: got %q and %v, want %q", settings, got, err, want)
		}
	}
}

func TestConsoleSingleSignOn(t *testing.T) {
	resolve := func(changes string) (Console, error) {
		static := map[string]string{}
		for setting := range strings.FieldsSeq("listeners=SASL_PLAINTEXT://:1,PLAINTEXT://:2 " +
			"sasl.enabled.mechanisms=PLAIN,OAUTHBEARER sasl.oauthbearer.expected.issuer=https://a/ " +
			"moldau.console.url=https://kafka.example:8443/console moldau.console.oidc.client.id=c " + changes) {
			key, value, _ := strings.Cut(setting, "=")
			static[key] = value
		}
		// A dynamic config may turn OAUTHBEARER off.
		dynamic := map[string]string{"listener.name.sasl_plaintext.sasl.enabled.mechanisms": "PLAIN"}
		b, err := ResolveBrokerLayers(Layers{Static: static, Broker: dynamic})
		return b.Console, err
	}
	c, err := resolve("")
	got := fmt.Sprint(c.URL, c.AllowedHosts, c.OIDC.Scopes)
	if err != nil || got != "https://kafka.example:8443/console/[kafka.example] [openid profile email]" {
		t.Errorf("got %s, %v", got, err)
	}
	for changes, want := range map[string]string{
		"":                                     "https://a/",
		"moldau.console.oidc.issuer=https://b": "https://b",
		"listener.name.sasl_plaintext.oauthbearer.sasl.oauthbearer.expected.issuer=https://c": "https://c",
	} {
		if c, err := resolve(changes); err != nil || c.OIDC.Issuer != want {
			t.Errorf("%s: got the issuer %q and %v, want %q", changes, c.OIDC.Issuer, err, want)
		}
	}
	// Removing the client ID is enough to turn it off.
	if _, err := resolve("moldau.console.oidc.client.id= moldau.console.oidc.client.secret=s"); err != nil {
		t.Error(err)
	}
	for changes, want := range map[string]string{
		"moldau.console.url=":                        "needs moldau.console.url",
		"moldau.console.url=kafka.example":           "must be a URL",
		"moldau.console.url=https://u:p@host/":       "must be a URL",
		"moldau.console.url=https://host/#/topics":   "must be a URL",
		"sasl.enabled.mechanisms=PLAIN":              "needs the SASL mechanism OAUTHBEARER",
		"moldau.console.listener.name=plaintext":     "needs the SASL mechanism OAUTHBEARER",
		"sasl.oauthbearer.expected.issuer=not-a-url": "needs the provider's issuer URL",
		"moldau.console.url=https://host/callback":   "remove /callback",
	} {
		if _, err := resolve(changes); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", changes, err, want)
		}
	}
}
