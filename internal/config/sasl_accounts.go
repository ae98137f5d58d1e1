package config

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// A StaticUser is an account that a node's configuration defines on one of its listeners.
type StaticUser struct {
	Name, Password string
	// YieldsToStored is true if a stored user (a SCRAM user in the cluster metadata) of the same
	// name takes the place of this one. It is false for the list of a PLAIN mechanism, which is
	// independent of the stored users.
	YieldsToStored bool
}

// StaticUsers returns the distinct static users of all listeners and mechanisms, in a stable order.
func (s SASL) StaticUsers() []StaticUser {
	var users []StaticUser
	seen := map[StaticUser]bool{}
	for _, listener := range slices.Sorted(maps.Keys(s.Listeners)) {
		for _, m := range s.Listeners[listener] {
			for _, name := range slices.Sorted(maps.Keys(m.Users)) {
				user := StaticUser{Name: name, Password: m.Users[name], YieldsToStored: m.StoredUsers}
				if !seen[user] {
					seen[user] = true
					users = append(users, user)
				}
			}
		}
	}
	return users
}

// hasKafkaStyleJAAS reports whether sasl.jaas.config is set with the prefix of a listener and a
// mechanism, or through a JAAS file. Kafka accepts a listener's JAAS line only in these ways, so
// such a line admits exactly the users that it admits on Kafka. Any other line can admit more:
// SCRAM accepts its user_NAME options, and PLAIN without any accepts the SCRAM users (docs/internals/security.md).
func (r *reader) hasKafkaStyleJAAS(listener, mechanism string) bool {
	return r.isSet(mechanismPrefix(listener, mechanism) + jaasKey)
}

// errAdmitsNobody is wrapped by the reason why no client could ever log in with a mechanism.
var errAdmitsNobody = errors.New("nobody can log in")

// readAccounts decides which users a mechanism admits, from the JAAS line that applies to it. It
// fills s.Users with the static users, and sets s.StoredUsers if the stored ones may log in.
// isKafkaStyle is the result of hasKafkaStyleJAAS.
func (s *SASLMechanism) readAccounts(jaas JAAS, isKafkaStyle bool) (warning string, err error) {
	var listed map[string]string
	switch {
	case jaas.Module == moduleOf(s.Name):
		listed = optionsWithPrefix(jaas, "user_")
	case isKafkaStyle:
		return "", fmt.Errorf("%w, because its JAAS configuration lacks %s", errAdmitsNobody, moduleOf(s.Name))
	}
	switch {
	case s.Name == OAuthBearer:
		return "", nil
	case s.Name != Plain && isKafkaStyle && len(listed) > 0:
		s.StoredUsers = true
		return "the user_NAME options are ignored, as in Kafka; create the users with `moldau user create`", nil
	case s.Name == Plain && isKafkaStyle && len(listed) == 0:
		return "", fmt.Errorf("%w, because its JAAS configuration has no user_NAME option; "+
			"add one, or remove that configuration to admit the SCRAM users", errAdmitsNobody)
	}
	for user, password := range listed {
		if user == "" || password == "" {
			return "", errors.New(jaasKey + ": a user_NAME option has an empty name or password")
		}
		s.Users[user] = password
	}
	s.StoredUsers = s.Name != Plain || len(listed) == 0
	return "", nil
}

// admitNodeLogin makes a mechanism accept from other nodes the login that this node uses with it,
// so that nodes with the same line reach each other before any metadata exists. For SCRAM that
// takes the place of Kafka's format step. A PLAIN list can name the user, so a Kafka-style line is
// not extended.
func (s *SASLMechanism) admitNodeLogin(login SASLLogin, isKafkaStyle bool) error {
	_, isListed := s.Users[login.Username]
	switch {
	case login.Username == "" || isListed:
	case s.Name == Plain && isKafkaStyle:
		return fmt.Errorf("the PLAIN users do not include the node's own; add the option user_%.100s", login.Username)
	default:
		s.Users[login.Username] = login.Password
		s.NodeUser = login.Username // only nodes may log in as this user
	}
	return nil
}

const (
	handlerKey   = "sasl.server.callback.handler.class"
	validatorKey = "sasl.oauthbearer.jwt.validator.class"
	// securityPackage holds the Java classes of Kafka's mechanisms.
	securityPackage = "org.apache.kafka.common.security."
)

// builtInHandlers are the callback handlers that make the same checks as the mechanisms here, with
// the login module that each belongs to.
var builtInHandlers = map[string]string{
	securityPackage + "authenticator.SaslServerCallbackHandler":                 kerberosModule,
	securityPackage + "plain.internals.PlainServerCallbackHandler":              plainModule,
	securityPackage + "scram.internals.ScramServerCallbackHandler":              scramModule,
	securityPackage + "oauthbearer.OAuthBearerValidatorCallbackHandler":         oauthModule,
	securityPackage + "oauthbearer.secured.OAuthBearerValidatorCallbackHandler": oauthModule,
}

var builtInValidators = []string{
	securityPackage + "oauthbearer.DefaultJwtValidator",
	securityPackage + "oauthbearer.BrokerJwtValidator",
}

// checkPlugins returns an error if Kafka would let a Java class make checks that are not made here.
func (r *reader) checkPlugins(listener, mechanism string, jaas JAAS) error {
	const consequence = "%s names a Java plug-in, which cannot be loaded, so its checks would not be made; " +
		"remove the key"
	handler := r.get(handlerKey)
	module, isBuiltIn := builtInHandlers[handler]
	mechanismHasHandler := r.isSet(mechanismPrefix(listener, mechanism) + handlerKey)
	switch {
	case handler != "" && !isBuiltIn:
		return fmt.Errorf(consequence, handlerKey)
	case handler != "" && mechanismHasHandler && module != moduleOf(mechanism):
		return fmt.Errorf("%s names the handler of another mechanism; remove the key", handlerKey)
	case mechanism != OAuthBearer:
		return nil
	}
	if validator := r.get(validatorKey); validator != "" && !slices.Contains(builtInValidators, validator) {
		return fmt.Errorf(consequence, validatorKey)
	}
	// On Kafka, these options belong to the default handler. A handler that is set for the
	// mechanism replaces it, so they have no effect there either.
	if !mechanismHasHandler && optionsWithPrefix(jaas, "unsecuredValidator") != nil {
		return errors.New("the unsecuredValidator options would not be enforced, because unsigned tokens are not " +
			"supported; remove them")
	}
	return nil
}

// moduleOf returns the Java login module of a supported mechanism.
func moduleOf(mechanism string) string {
	switch mechanism {
	case Plain:
		return plainModule
	case OAuthBearer:
		return oauthModule
	case GSSAPI:
		return kerberosModule
	}
	return scramModule
}

// mechanismPrefix returns the prefix of the keys that apply to one mechanism of a listener.
func mechanismPrefix(listener, mechanism string) string {
	return prefixOf(listener) + strings.ToLower(mechanism) + "."
}

// hasUnknownMechanism reports whether a key has something between its listener's name and its base
// name that is not a supported mechanism in lower case. The key must have the prefix of one of the
// node's listeners.
func (b *Broker) hasUnknownMechanism(name string) bool {
	prefix := strings.TrimSuffix(name, baseName(name)) // the base name has no prefixes
	for listener := range b.Security {
		known := []string{prefixOf(listener)}
		for _, mechanism := range []string{Plain, ScramSHA256, ScramSHA512, OAuthBearer, GSSAPI} {
			known = append(known, mechanismPrefix(listener, mechanism))
		}
		if slices.Contains(known, prefix) {
			return false
		}
	}
	// The HTTP listener also takes prefixed keys, although it is not in b.Security.
	return prefix != prefixOf(httpListenerName)
}
