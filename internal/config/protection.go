package config

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// A protection is a restriction that Kafka enforces and this broker does not.
type protection struct {
	supportedValues []string // values, besides the empty one, that ask for nothing that this broker lacks
	consequence     string   // what would happen if the setting were ignored
}

// missingProtections are the keys that request a protection that this broker does not provide.
// Ignoring one would leave a broker more open than its operator believes, so it is an error.
var missingProtections = map[string]protection{
	"authorizer.class.name": {[]string{StandardAuthorizer, NoAuthorizer},
		"its rules would not be enforced, because the only authorizer is " + StandardAuthorizer},
	"create.topic.policy.class.name": {nil, "topics would be created without the policy's approval"},
	"alter.config.policy.class.name": {nil, "configurations would be changed without the policy's approval"},
	"client.quota.callback.class":    {nil, "the plug-in's quotas would not be enforced"},
	"quota.producer.default": {[]string{"9223372036854775807"},
		"these defaults, unlike those of `moldau quota set --default-client-id`, would not be enforced"},
	"quota.consumer.default": {[]string{"9223372036854775807"},
		"these defaults, unlike those of `moldau quota set --default-client-id`, would not be enforced"},
	"ssl.engine.factory.class": {
		[]string{"org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"},
		"the checks of the Java TLS engine would not run",
	},
	"ssl.trustmanager.algorithm": {
		[]string{"PKIX", "SunPKIX", "X509", "X.509", "SunX509"},
		"the checks of that Java trust manager would not run",
	},
	"principal.builder.class": {
		[]string{"org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"},
		"every client would be accepted as anonymous",
	},
}

// CheckProtection returns an error if setting the broker key name to value requests a protection
// that this broker does not provide. name may have a listener prefix.
func CheckProtection(name, value string) error {
	base := baseName(name) // without the listener prefix
	value = strings.TrimSpace(value)
	// These are max.connections without a prefix, and max.connection.creation.rate with or without
	// one.
	limitsAllClients := name == maxConnectionsKey || base == connectionRateKey
	n, err := strconv.Atoi(value)
	if limitsAllClients && err == nil && n == 0 {
		return fmt.Errorf("%s=0 is not supported: it would lock out every client; "+
			"set a positive limit or remove the key", name)
	}
	p, ok := missingProtections[base]
	if !ok || value == "" || slices.Contains(p.supportedValues, value) {
		return nil
	}
	if base == authorizerKey && isZooKeeperAuthorizer(value) {
		return fmt.Errorf("%s names an authorizer that needs ZooKeeper; set it to %s, which takes the same ACLs",
			name, StandardAuthorizer)
	}
	remedy := "remove the key to run without it"
	if base == authorizerKey {
		remedy = "use that one, and write the rules as ACLs"
	}
	return fmt.Errorf("%s requests a protection that is not supported yet: %s; %s", name, p.consequence, remedy)
}

// restrictingProperties are the Java system properties that can make Kafka refuse TLS clients.
var restrictingProperties = []string{
	"com.sun.net.ssl.checkRevocation",
	"java.security.properties",
	"jdk.tls.namedGroups",
	"jdk.tls.server.SignatureSchemes",
	"jdk.tls.server.cipherSuites",
	"jdk.tls.server.protocols",
}

// checkJavaRestrictions rejects the restrictingProperties of a node that uses TLS.
func (l *loader) checkJavaRestrictions() {
	for _, name := range restrictingProperties {
		if value := l.systemProperties[name]; value != "" && !strings.EqualFold(value, "false") {
			l.errs = append(l.errs, fmt.Errorf("the Java option -D%s in the environment restricts TLS clients, "+
				"and would not be enforced; remove it to run without it", name))
		}
	}
}

// checkProtections checks the static values. Dynamic values are checked when they are set.
func (r *reader) checkProtections(b *Broker) {
	for _, name := range slices.Sorted(maps.Keys(r.layers.Static)) {
		if err := CheckProtection(name, r.layers.Static[name]); err != nil {
			r.fail("%w", err)
		}
		if err := b.CheckListenerLimit(name); err != nil { // a connection limit for an unknown listener
			r.fail("%w", err)
		}
	}
}
