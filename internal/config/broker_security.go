package config

import (
	"maps"
	"slices"
	"strings"
)

// httpListenerName is the name under which the HTTP listener takes prefixed keys, as in
// listener.name.http.ssl.client.auth.
const httpListenerName = "HTTP"

// Security holds the security settings of one listener name. They apply to the connections that the
// listener accepts, and to those that this node opens to the same listener of other nodes.
type Security struct {
	Listener string // in upper case
	Protocol string // PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL
	TLS      TLS    // zero unless UsesTLS
}

// UsesTLS reports whether connections are encrypted.
func (s Security) UsesTLS() bool { return s.Protocol == SSL || s.Protocol == SASLSSL }

// UsesSASL reports whether clients must log in with SASL.
func (s Security) UsesSASL() bool { return s.Protocol == SASLPlaintext || s.Protocol == SASLSSL }

// Authenticates reports whether every client must prove an identity.
func (s Security) Authenticates() bool { return s.UsesSASL() || s.TLS.ClientAuth == ClientAuthRequired }

// The values of ssl.client.auth.
const (
	ClientAuthNone      = "none"
	ClientAuthRequested = "requested"
	ClientAuthRequired  = "required"
)

// PrincipalFromSPIFFE is the value of moldau.ssl.principal.source that prefers a certificate's SPIFFE
// ID to its subject.
const PrincipalFromSPIFFE = "spiffe"

// TLS holds the ssl.* keys of a listener or a client. It is comparable, and contains secrets. Package
// tlsconfig checks that the values fit together.
type TLS struct {
	KeyStoreType, KeyStoreLocation, KeyStorePassword string
	KeyPassword                                      string
	Key, CertificateChain                            string // inline PEM

	TrustStoreType, TrustStoreLocation, TrustStorePassword string
	TrustedCertificates                                    string // inline PEM
	HasTrustStorePassword                                  bool   // also if it is empty

	Protocols, CipherSuites string // comma-separated
	VerifyHostname          bool   // of the servers that this side connects to

	ClientAuth                      string // one of the ClientAuth constants
	PrincipalRules                  string // empty means DEFAULT
	PrincipalSource                 string // "subject" or PrincipalFromSPIFFE
	AllowDNChanges, AllowSANChanges bool   // in a dynamic update of the key store

	origins storeOrigins // the settings that supplied the stores, for rereading secrets; zero for a client
}

// HasTrustStore reports whether the settings name any trusted certificates.
func (t TLS) HasTrustStore() bool { return t.TrustStoreLocation != "" || t.TrustedCertificates != "" }

// InterBrokerSecurity returns the settings for connections to other brokers. A dedicated controller
// has no inter-broker listener and gets those of ControllerSecurity.
func (b *Broker) InterBrokerSecurity() Security {
	if b.InterBrokerListener == "" && len(b.ControllerListenerNames) > 0 {
		return b.ControllerSecurity()
	}
	return b.Security[b.InterBrokerListener]
}

// ControllerSecurity returns the settings for connections to controllers: those of the first
// controller listener or, if none is named, of the inter-broker listener.
func (b *Broker) ControllerSecurity() Security {
	if len(b.ControllerListenerNames) == 0 {
		return b.Security[b.InterBrokerListener]
	}
	return b.Security[b.ControllerListenerNames[0]]
}

// AnonymousNodeListeners returns the names of the listeners on which an anonymous caller may act as a
// member of the metadata quorum, as far as ACLs allow it. If this node authenticates to the controllers,
// those are only the listeners that the configuration names for nodes which do not do so yet.
func (b *Broker) AnonymousNodeListeners() (names []string) {
	quorumAuthenticates := b.ControllerSecurity().Authenticates()
	for _, l := range slices.Concat(b.Listeners, b.ControllerListeners) {
		isForNodes := l.Name == b.FormerListener || slices.Contains(b.ControllerListenerNames, l.Name)
		if !quorumAuthenticates || (isForNodes && !b.Security[l.Name].Authenticates()) {
			names = append(names, l.Name)
		}
	}
	return names
}

// RefusesNodesOn reports whether the metadata quorum cannot work with a node that has the given
// inter-broker listener, because this node would find it anonymous there.
func (b *Broker) RefusesNodesOn(listener string) bool {
	carriesQuorum := b.IsController() && len(b.ControllerListenerNames) == 0
	s := b.Security[listener]
	isAnonymous := !s.Authenticates() && s.TLS.ClientAuth != ClientAuthRequested
	return carriesQuorum && isAnonymous && !slices.Contains(b.AnonymousNodeListeners(), listener)
}

// IsAccessKey reports whether name, which may have a listener prefix, decides who can log in or where
// clients connect. The node's own key store does not, and is often renewed with a dynamic config.
func IsAccessKey(name string) bool {
	key := baseName(name)
	if k, ok := Lookup(ScopeBroker, key); ok && !k.Effect {
		return false
	}
	switch key {
	case "listeners", protocolMapKey, MappedListenersKey:
		return true
	case "ssl.key.password", "ssl.cipher.suites", "ssl.enabled.protocols":
		return false
	}
	if strings.HasPrefix(key, "ssl.keystore.") {
		return false
	}
	key = strings.TrimPrefix(key, "moldau.")
	return strings.HasPrefix(key, "ssl.") || strings.HasPrefix(key, "sasl.")
}

// ResolveClientTLS reads the ssl.* keys of a Kafka client's properties, which have the same names
// and defaults as the broker's.
func ResolveClientTLS(properties map[string]string) (TLS, error) {
	r := reader{layers: Layers{Static: properties}, scope: ScopeBroker}
	t := r.tls()
	t.ClientAuth = ClientAuthNone
	return t, r.err()
}

// readSecurity reads the settings of every listener name that the node serves or connects to.
func (r *reader) readSecurity(b *Broker) {
	b.Security = make(map[string]Security)
	for _, l := range slices.Concat(b.Listeners, b.ControllerListeners) {
		b.Security[l.Name] = r.security(l.Name, l.Protocol)
	}
	for _, name := range b.ControllerListenerNames {
		if _, ok := b.Security[name]; !ok { // a broker connects to the controllers' listener
			b.Security[name] = r.security(name, r.protocolOf(name, b.ControllerListenerNames))
		}
	}
	b.HTTPSecurity = r.security(httpListenerName, r.get(httpProtocolKey))
	b.hasDefaultHTTPProtocol = !r.isSet(httpProtocolKey)
	// Health probes have no certificate, so only the HTTP listener's own key can require one.
	if b.HTTPSecurity.UsesTLS() && !r.isSet(prefixOf(httpListenerName)+"ssl.client.auth") {
		b.HTTPSecurity.TLS.ClientAuth = ClientAuthRequested
	}
	b.UnauthenticatedRequestMaxBytes = max(r.i32("sasl.server.max.receive.size"), 1)
}

// security reads the settings of one listener, whose prefixed keys override the plain ones (S-2).
func (r *reader) security(listener, protocol string) Security {
	s := Security{Listener: listener, Protocol: protocol}
	prefix := prefixOf(listener) // listener.name.NAME.
	// Many SASL_SSL configurations have a stray ssl.client.auth, which Kafka ignores (KIP-684).
	ignoreClientAuth := s.UsesSASL() && !r.isSet(prefix+"ssl.client.auth")
	r.withPrefix(prefix, func() {
		if s.UsesTLS() {
			s.TLS = r.tls()
			s.TLS.origins = r.storeOrigins(listener)
			if ignoreClientAuth {
				s.TLS.ClientAuth = ClientAuthNone
			}
			mapsCertificates := !s.UsesSASL() && s.TLS.ClientAuth != ClientAuthNone
			if mapsCertificates && s.TLS.PrincipalRules == "" {
				r.fail("ssl.principal.mapping.rules is empty, so listener %s would reject every certificate; "+
					"remove the key or use DEFAULT", listener)
			}
		}
	})
	return s
}

func (r *reader) tls() TLS {
	identification := r.get("ssl.endpoint.identification.algorithm")
	if identification != "" && !strings.EqualFold(identification, "https") {
		r.fail("ssl.endpoint.identification.algorithm=%s: use https, or an empty value to skip host name verification",
			abbreviate(identification))
	}
	return TLS{
		KeyStoreType:          r.get("ssl.keystore.type"),
		KeyStoreLocation:      r.get("ssl.keystore.location"),
		KeyStorePassword:      r.get("ssl.keystore.password"),
		KeyPassword:           r.get("ssl.key.password"),
		Key:                   r.get("ssl.keystore.key"),
		CertificateChain:      r.get("ssl.keystore.certificate.chain"),
		TrustStoreType:        r.get("ssl.truststore.type"),
		TrustStoreLocation:    r.get("ssl.truststore.location"),
		TrustStorePassword:    r.get("ssl.truststore.password"),
		TrustedCertificates:   r.get("ssl.truststore.certificates"),
		Protocols:             r.get("ssl.enabled.protocols"),
		CipherSuites:          r.get("ssl.cipher.suites"),
		VerifyHostname:        identification != "",
		ClientAuth:            r.get("ssl.client.auth"),
		PrincipalRules:        r.get("ssl.principal.mapping.rules"),
		PrincipalSource:       r.get("moldau.ssl.principal.source"),
		HasTrustStorePassword: r.isSet("ssl.truststore.password"),
		AllowDNChanges:        r.boolean("ssl.allow.dn.changes"),
		AllowSANChanges:       r.boolean("ssl.allow.san.changes"),
	}
}

// checkClientAuth rejects an ssl.client.auth=required that would protect nothing, because its
// operator believes that clients need a certificate.
func (r *reader) checkClientAuth(b *Broker) {
	const key = "ssl.client.auth"
	values := map[string]string{} // static and dynamic
	for _, layer := range []map[string]string{r.layers.Static, r.layers.Default, r.layers.Broker} {
		maps.Copy(values, layer)
	}
	anyTLS := false
	for _, l := range slices.Concat(b.Listeners, b.ControllerListeners) {
		usesTLS := b.Security[l.Name].UsesTLS()
		anyTLS = anyTLS || usesTLS
		if !usesTLS && strings.TrimSpace(values[l.prefixed(key)]) == ClientAuthRequired {
			r.fail("%s=required, but the protocol of listener %s is %s: clients would connect without a certificate; "+
				"use SSL or SASL_SSL, or remove the key", l.prefixed(key), l.Name, l.Protocol)
		}
	}
	if !anyTLS && r.get(key) == ClientAuthRequired {
		r.fail("%s=required, but no listener uses TLS: clients would connect without a certificate; "+
			"use an SSL listener, or remove the key", key)
	}
	httpKey := prefixOf(httpListenerName) + key
	// A Kafka listener may be named HTTP too. If it uses TLS, the key protects that listener.
	httpUsesTLS := b.HTTPSecurity.UsesTLS() || b.Security[httpListenerName].UsesTLS()
	if strings.TrimSpace(values[httpKey]) == ClientAuthRequired && !httpUsesTLS {
		r.fail("%s=required needs moldau.http.security.protocol=SSL", httpKey)
	}
	for name, value := range values {
		listener, ok := strings.CutSuffix(strings.TrimPrefix(name, listenerPrefix), "."+key)
		if !ok || strings.TrimSpace(value) != ClientAuthRequired {
			continue
		}
		// Brokers and controllers often share a file, so a name in the protocol map is not a mistake.
		byName, _ := parseProtocolMap(r.get(protocolMapKey)) // listener.security.protocol.map
		upper := strings.ToUpper(listener)
		_, served := b.Security[upper]
		isKnown := served || byName[upper] != "" || upper == httpListenerName
		if !isKnown || listener != strings.ToLower(listener) {
			r.fail("%s names no listener, so clients would connect without a certificate; "+
				"write the listener's name in lower case",
				abbreviate(name))
		}
	}
}
