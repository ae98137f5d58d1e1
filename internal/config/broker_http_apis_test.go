package config

import (
	"strings"
	"testing"
)

// The APIs must not admit clients that the Kafka ports keep out.
func TestLoginListenerOfHTTPAPIs(t *testing.T) {
	const local = RegistryListenerKey + "=127.0.0.1:8081 "
	const two = local + "listeners=A://:1,B://:2 inter.broker.listener.name=B listener.security.protocol.map="
	const mutual = two + "A:SSL,B:SSL listener.name.a.ssl.client.auth=required "
	const secured = " listeners=SASL_SSL://:1 inter.broker.listener.name=SASL_SSL "
	for _, c := range []struct{ settings, listener, err string }{
		{settings: local, listener: "PLAINTEXT"},
		{settings: two + "A:SASL_SSL,B:PLAINTEXT", listener: "A"},
		{settings: mutual + "moldau.http.security.protocol=SSL", listener: ""},
		{settings: mutual, err: "nobody could log in"},
		{settings: mutual + loginListenerKey + "=a", err: "requires a client certificate"},
		{settings: local + "authorizer.class.name=" + StandardAuthorizer, err: "nobody could log in"},
		{settings: local + loginListenerKey + "=other", err: "is not among"},
		{settings: RESTListenerKey + "=:8082", err: "accepts only local clients"},
		{settings: RESTListenerKey + "=:8082 listeners=PLAINTEXT://:9092", listener: "PLAINTEXT"},
		{settings: RESTListenerKey + "=:8082" + secured, err: httpProtocolKey},
		{settings: RegistryListenerKey + "=:8081" + secured, err: httpProtocolKey},
		{settings: RESTListenerKey + "=:8082" + secured + httpProtocolKey + "=PLAINTEXT", listener: "SASL_SSL"},
		{settings: RESTListenerKey + "=:8082" + secured + httpProtocolKey + "=SSL", listener: "SASL_SSL"},
	} {
		static := map[string]string{}
		for setting := range strings.FieldsSeq(c.settings) {
			key, value, _ := strings.Cut(setting, "=")
			static[key] = value
		}
		b, err := ResolveBroker(static)
		if c.err != "" && (err == nil || !strings.Contains(err.Error(), c.err)) {
			t.Errorf("%s: got the error %v, want %q", c.settings, err, c.err)
		}
		if c.err == "" && (err != nil || b.HTTPAPIs.Listener != c.listener) {
			t.Errorf("%s: got the listener %q and %v, want %q", c.settings, b.HTTPAPIs.Listener, err, c.listener)
		}
	}
}

func TestRegistryHasRoomWithoutAListener(t *testing.T) {
	b, err := ResolveBroker(nil)
	if err != nil || b.HTTPAPIs.Enabled() || b.HTTPAPIs.RegistryBytesMax == 0 {
		t.Errorf("got %+v and %v", b.HTTPAPIs, err)
	}
}
