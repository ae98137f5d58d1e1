package config

import (
	"slices"
	"strings"
)

// The keys that enable the schema registry and the HTTP access to records.
const (
	RegistryListenerKey = "moldau.schema.registry.listener"
	RESTListenerKey     = "moldau.rest.listener"
)

const (
	loginListenerKey = "moldau.http.login.listener.name"
	httpProtocolKey  = "moldau.http.security.protocol"
)

// PlainTextPasswordsRemedy tells an operator what to do if ExposesPasswords is true.
const PlainTextPasswordsRemedy = "set " + httpProtocolKey + "=SSL, or set it to PLAINTEXT if a proxy provides TLS"

// HTTPAPIs holds the settings of the schema registry and of the HTTP access to records. Both use the TLS
// settings of the HTTP listener.
type HTTPAPIs struct {
	// RegistryListener and RESTListener are host:port, or empty if that API is off, as it is on a
	// dedicated controller.
	RegistryListener, RESTListener string
	// Listener names the listener for clients whose logins the APIs accept. It is empty if they accept
	// only client certificates.
	Listener         string
	RegistryBytesMax int64    // the total size beyond which the registry accepts no new schemas
	RESTRequestsMax  int      // concurrent requests
	AllowedHosts     []string // for the Host header, besides IP addresses, localhost and the node's own name
}

// Enabled reports whether any of the APIs is served.
func (a *HTTPAPIs) Enabled() bool { return a.RegistryListener != "" || a.RESTListener != "" }

// readHTTPAPIs rejects settings with which an API would admit clients that the Kafka ports do not.
func (r *reader) readHTTPAPIs(b *Broker) {
	a := HTTPAPIs{
		RegistryListener: r.get(RegistryListenerKey),
		RESTListener:     r.get(RESTListenerKey),
		Listener:         strings.ToUpper(r.get(loginListenerKey)),
		RegistryBytesMax: r.i64("moldau.schema.registry.max.bytes"),
		RESTRequestsMax:  int(r.i32("moldau.rest.max.concurrent.requests")),
		AllowedHosts:     r.list("moldau.http.allowed.hosts"),
	}
	if !a.Enabled() || len(b.Listeners) == 0 {
		b.HTTPAPIs.RegistryBytesMax = a.RegistryBytesMax // a mirror copies schemas also without a listener
		return
	}
	switch {
	case a.Listener == "":
		a.Listener = r.chooseLoginListener(b, &a)
	case !slices.ContainsFunc(b.Listeners, func(l Listener) bool { return l.Name == a.Listener }):
		r.fail("%s=%s is not among this broker's listeners for clients", loginListenerKey, abbreviate(a.Listener))
	case b.Security[a.Listener].TLS.ClientAuth == ClientAuthRequired:
		r.fail("%s=%s requires a client certificate; name a SASL listener", loginListenerKey, a.Listener)
	}
	if a.RESTListener != "" && a.Listener == "" {
		r.fail("%s needs a SASL listener that does not require client certificates, because it connects to the "+
			"brokers with the password or token of each user", RESTListenerKey)
	}
	for _, api := range [][2]string{{RegistryListenerKey, a.RegistryListener}, {RESTListenerKey, a.RESTListener}} {
		if key, address := api[0], api[1]; address != "" && b.ExposesPasswords(address, a.Listener) {
			r.fail("%s=%s would take passwords from the network in plain text, although Kafka clients need TLS; %s",
				key, address, PlainTextPasswordsRemedy)
		}
	}
	b.HTTPAPIs = a
}

// ExposesPasswords reports whether an HTTP port at address would take the logins of a Kafka listener
// from the network in plain text, although the Kafka ports would not and the operator has not asked
// for it.
func (b *Broker) ExposesPasswords(address, listener string) bool {
	if !b.hasDefaultHTTPProtocol || IsLoopbackAddress(address) || !b.Security[listener].UsesSASL() {
		return false
	}
	usesTLS := func(l Listener) bool { return b.Security[l.Name].UsesTLS() }
	isPlainOnNetwork := func(l Listener) bool { return !usesTLS(l) && !isLoopback(l.Host) }
	networkNeedsTLS := slices.ContainsFunc(b.Listeners, usesTLS) && !slices.ContainsFunc(b.Listeners, isPlainOnNetwork)
	return b.Security[listener].UsesTLS() || networkNeedsTLS
}

// chooseLoginListener returns the default of HTTPAPIs.Listener. That is a listener that accepts
// passwords if there is one, "" if the broker authenticates or authorizes clients in other ways,
// and the inter-broker listener if the broker has no security.
func (r *reader) chooseLoginListener(b *Broker, a *HTTPAPIs) string {
	name, secured := passwordListener(b)
	switch {
	case name != "":
		return name
	case secured && !b.HTTPSecurity.UsesTLS():
		r.fail("%s is set, but nobody could log in to it: add a SASL listener, accept client certificates with "+
			"moldau.http.security.protocol=SSL, or name a listener without logins in %s",
			a.firstKey(), loginListenerKey)
		return ""
	case secured:
		return ""
	}
	for _, address := range []string{a.RegistryListener, a.RESTListener} {
		if address != "" && widensAccess(b, address) {
			r.fail("this broker accepts only local clients, but %s is open to the network; to give everyone who "+
				"reaches it full access, set %s=%s", address, loginListenerKey, b.Listeners[0].Name)
		}
	}
	return b.InterBrokerListener
}

// firstKey returns the config key of an enabled API, for a message.
func (a *HTTPAPIs) firstKey() string {
	if a.RegistryListener != "" {
		return RegistryListenerKey
	}
	return RESTListenerKey
}
