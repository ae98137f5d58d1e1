package config

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/kit/redact"
	"github.com/moldau/moldau/internal/kit/units"
)

// Sources are the inputs of a broker's static configuration.
type Sources struct {
	File    []Setting // from ParseProperties
	Environ []string  // NAME=value, as from os.Environ
	Flags   []string  // key=value, the arguments of --set
	Files   Files     // for config providers; if nil, placeholders cannot refer to files
}

// Load combines the sources, resolves placeholders and checks each value by itself; ResolveBroker
// checks how the values fit together. The flags override the environment, which overrides the file,
// and within a source the last setting of a key wins. A value that is overridden is not checked.
//
// The error joins all problems, each with its location. The Settings are returned even then, with
// the valid settings and the warnings, for display only.
func Load(src Sources) (*Settings, error) {
	l := newLoader(src)
	all := slices.Concat(src.File, l.environmentSettings(src.Environ), l.flagSettings(src.Flags))
	// From numbers the sources in ascending order of precedence, so the last setting wins.
	slices.SortStableFunc(all, func(a, b Setting) int { return cmp.Compare(a.From, b.From) })
	for _, s := range all {
		previous, ok := l.byKey[s.Key]
		conflictsInSource := ok && previous.From == s.From && previous.Value != s.Value
		// The warning would quote a stray line, which may be part of a secret.
		if conflictsInSource && !isStrayLine(s) {
			l.warn("%s: %s was set before (%s); using this value", s.Where(), s.Key, previous.Where())
		}
		l.byKey[s.Key] = s
	}
	l.resolver.providers = l.extractProviders(src)
	zooKeeper, hasZooKeeper := l.byKey[zooKeeperKey]
	delete(l.byKey, zooKeeperKey) // its meaning depends on the others
	// Each setting is taken out, and add puts it back only if it is valid.
	for _, s := range l.All() {
		delete(l.byKey, s.Key)
		l.add(s)
	}
	l.applyImageSecrets(src)    // the variables of Kafka's container image that name key stores and passwords
	l.deriveListeners(src.File) // from KAFKA_ADVERTISED_LISTENERS, if listeners is not set
	l.deriveAdvertisedListeners(src.File)
	l.applyJAASFile(src.Files)
	l.applyKerberosConfig(src.Environ)
	if hasZooKeeper {
		l.checkZooKeeper(zooKeeper, src.Files)
	}
	l.checkUnusedSettings()
	l.warnAboutSASL()
	l.warnAboutDefaultLogDir()
	l.warnAboutReplicationFactors()
	l.warnAboutRemoteStorage()
	return l.Settings, errors.Join(l.errs...)
}

// Merge is Load for a configuration that a program assembles and that refers to no files.
func Merge(file []Setting, environ, flags []string) (*Settings, error) {
	return Load(Sources{File: file, Environ: environ, Flags: flags})
}

// LoadClientProperties returns the properties of a Kafka client from src.File. It resolves
// placeholders if the file declares config.providers, and does not check keys or values.
func LoadClientProperties(src Sources) (map[string]string, error) {
	l := newLoader(src)
	for _, s := range src.File {
		l.byKey[s.Key] = s
	}
	providers := l.extractProviders(src)
	properties := make(map[string]string)
	for _, s := range l.All() {
		value, err := providers.resolve(s.Value)
		if err != nil {
			l.rejectSetting(s, unresolvedMessage, s.Key)
		}
		properties[s.Key] = trim(value)
	}
	return properties, errors.Join(l.errs...)
}

// A loader collects the settings, warnings and errors of Load.
type loader struct {
	*Settings
	errs       []error
	unresolved []Setting // TLS and SASL settings with a placeholder that cannot be resolved

	systemProperties map[string]string // of the JVM that Kafka would start
}

func newLoader(src Sources) *loader {
	resolver := &Resolver{
		public:  providers{}, // gets the config providers that are declared free of secrets
		files:   src.Files,
		environ: src.Environ,
		static:  map[string]func() (string, error){},
	}
	return &loader{
		Settings:         &Settings{byKey: make(map[string]Setting), resolver: resolver},
		systemProperties: systemProperties(src.Environ),
	}
}

func (l *loader) warn(format string, args ...any) {
	l.warnings = append(l.warnings, fmt.Sprintf(format, args...))
}

// report records a problem with s as an error if it is fatal, and as a warning otherwise.
func (l *loader) report(s Setting, fatal bool, format string, args ...any) {
	if fatal {
		l.rejectSetting(s, format, args...)
	} else {
		l.warnAboutSetting(s, format, args...)
	}
}

func (l *loader) rejectSetting(s Setting, format string, args ...any) {
	l.errs = append(l.errs, fmt.Errorf("%s: %w", s.Where(), fmt.Errorf(format, args...)))
}

func (l *loader) warnAboutSetting(s Setting, format string, args ...any) {
	l.warn("%s: %v", s.Where(), fmt.Errorf(format, args...))
}

func (l *loader) flagSettings(flags []string) []Setting {
	var settings []Setting
	for _, flag := range flags {
		key, value, ok := strings.Cut(flag, "=")
		s := Setting{Key: strings.TrimSpace(key), Value: value, From: FromFlag}
		if !ok || s.Key == "" {
			l.rejectSetting(s, "%q is not of the form key=value", abbreviate(redact.URL(flag)))
			continue
		}
		settings = append(settings, s)
	}
	return settings
}

// add resolves and checks s, and keeps it if it is a valid setting of a known key.
func (l *loader) add(s Setting) {
	k, prefixed, known := LookupBroker(s.Key)
	if !known {
		l.reportUnknown(s)
		return
	}
	if prefixed && k.Name == authorizerKey && strings.TrimSpace(s.Value) == StandardAuthorizer {
		l.rejectSetting(s,
			"%s would leave the node without ACLs, which cannot be limited to a listener; set %s",
			s.Key, authorizerKey)
		return
	}
	// A missing protection is a restriction that this broker cannot enforce. Asking for one is an
	// error that is reported later, so such a key does not count as ignored.
	_, isProtection := missingProtections[k.Name]
	hasEffect := k.Effect && (!prefixed || hasListenerEffect(s.Key))
	ignored := !isProtection && !hasEffect
	if ignored {
		l.warnAboutSetting(s, "%s has no effect here", s.Key)
	}
	if !ignored {
		l.reportLiteralText(s, k)
	}
	if plain, err := units.KindOf(k.Name).Expand(s.Value); err == nil { // Check reports a malformed value
		s.Value = plain
	}
	if providers := l.resolver.providers; providers.refersToAny(s.Value) {
		template := s.Value
		resolved, err := providers.resolve(template)
		if err != nil {
			switch {
			case ignored: // the value is not needed
			case strings.HasPrefix(k.Name, "ssl.") || strings.HasPrefix(k.Name, "sasl."):
				l.unresolved = append(l.unresolved, s)
			case k.Sensitive():
				l.rejectSetting(s, unresolvedMessage, s.Key)
			default:
				l.rejectSetting(s, "%s: %w", s.Key, err)
			}
			return
		}
		s.Template, s.Value = template, resolved
		// With this function, a running node can read the current value again.
		l.resolver.static[s.Key] = func() (string, error) {
			value, err := providers.resolve(template)
			if err != nil {
				return "", errUnresolved
			}
			return value, nil
		}
	}
	switch err := k.Check(s.Value); {
	case err == nil:
		l.byKey[s.Key] = s
	case s.Template != "": // err quotes the resolved value, which may be a secret
		l.rejectSetting(s,
			"%s=%s resolves to an invalid value; see `moldau config docs %s`", s.Key, s.Shown(),
			humanize.ShellWord(k.Name))
	default:
		l.rejectSetting(s, "%w", err)
	}
}

// directoryKeys name the directories that hold the node's data.
var directoryKeys = []string{"log.dirs", "log.dir", "metadata.log.dir"}

// reportLiteralText warns about the parts of a value that may not mean what their author thinks.
func (l *loader) reportLiteralText(s Setting, k *Key) {
	if s.isUTF8 {
		l.warnAboutSetting(s,
			`%s has characters outside ASCII, which are read as UTF-8 here and as ISO 8859-1 by Kafka; `+
				`write them as \uXXXX`, s.Key)
	}
	// In a mapping rule, ${name} refers to a group of the pattern.
	if k.Name == "ssl.principal.mapping.rules" || !l.resolver.providers.leavesReference(s.Value) {
		return
	}
	// With a wrong directory, the node would start without its data.
	isFatal := slices.Contains(directoryKeys, k.Name)
	l.report(s, isFatal, "%s has a ${...} that names none of config.providers, and so is literal text", s.Key)
}

// warnAboutSASL adds the warnings of ResolveSASL, whose errors the broker reports.
func (l *loader) warnAboutSASL() {
	static := l.Static()
	b, err := ResolveBroker(static)
	if err != nil {
		return
	}
	sasl, _ := ResolveSASL(static, &b)
	l.warnings = append(l.warnings, sasl.Warnings...)
}

// errUnresolved does not quote the placeholder, which may be part of a password.
var errUnresolved = errors.New("its placeholder no longer resolves; check the file that it names")

// unresolvedMessage does not quote the placeholder, which may be part of a password.
const unresolvedMessage = "%s has a ${...} placeholder that cannot be resolved; " +
	"check config.providers and the file or variable that it names"

// checkUnusedSettings reports the settings that nothing would use, most of which are about
// security. The placeholders of unused TLS and SASL settings need not resolve, so that one file can
// serve secured and open environments.
func (l *loader) checkUnusedSettings() {
	b, err := ResolveBroker(l.Static())
	// If the config is invalid, both count as used, so that no false warning adds to the error.
	usesTLS := err != nil || b.HTTPSecurity.UsesTLS()
	usesSASL := err != nil
	for _, s := range b.Security {
		usesTLS = usesTLS || s.UsesTLS()
		usesSASL = usesSASL || s.UsesSASL()
	}
	if usesTLS && err == nil {
		l.checkJavaRestrictions() // rejects the JVM options that restrict TLS clients on Kafka
	}
	for _, s := range slices.Concat(l.All(), l.unresolved) {
		k, prefixed, _ := LookupBroker(s.Key)
		checksPrefix := prefixed && err == nil && hasListenerEffect(s.Key) // after an error, b may lack listeners
		switch {
		case !k.Effect: // add has warned
		case s.Key == MappedListenersKey: // the addresses at which a port mapping exposes the listeners
			l.rejectSetting(s, "%s can be set only at run time; set advertised.listeners instead", s.Key)
		case s.Key == "super.users" && err == nil && !b.Authorization.Enabled:
			l.warnAboutSetting(s,
				"super.users has no effect here, because %s is not set: every client may do everything",
				authorizerKey)
		case strings.HasPrefix(k.Name, "ssl.") && !usesTLS:
			l.warnAboutSetting(s, "%s has no effect here, because no listener uses TLS", s.Key)
		case strings.HasPrefix(k.Name, "sasl.") && !usesSASL:
			l.warnAboutSetting(s, "%s has no effect here, because no listener uses SASL", s.Key)
		case slices.Contains(l.unresolved, s):
			l.rejectSetting(s, unresolvedMessage, s.Key)
		case checksPrefix && !b.hasListenerOfKey(s.Key):
			l.warnAboutSetting(s,
				"%s has no effect here, because this node has no such listener; its name must be in lower case", s.Key)
		case checksPrefix && b.hasUnknownMechanism(s.Key):
			l.warnAboutSetting(s,
				"%s has no effect here, because its prefix names no SASL mechanism in lower case", s.Key)
		}
	}
}

// removedKeys are keys of older Kafka versions. A trailing dot stands for all keys with that
// prefix.
var removedKeys = []string{"message.format.version", "message.downconversion.enable", "log.message.format.version",
	"log.message.downconversion.enable", "log.message.timestamp.difference.max.ms", "offsets.commit.required.acks",
	"delegation.token.master.key", "zookeeper.", "inter.broker.protocol.version",
	"leader.imbalance.per.broker.percentage",
	"control.plane.listener.name", "broker.id.generation.enable", "reserved.broker.max.id", "password.encoder.",
	"controlled.shutdown.max.retries", "controlled.shutdown.retry.backoff.ms", "auto.include.jmx.reporter",
	"quota.producer.default", "quota.consumer.default", "port", "host.name", "advertised.port", "advertised.host.name"}

// pluginPrefixes start the keys of Java plug-ins and of Kafka distributions, which cannot be
// listed.
var pluginPrefixes = []string{"log4j", "jmx.", "metrics.", "kafka.metrics.", "rsm.config.", "rlmm.config.",
	"client.quota.callback.", "confluent.", "cruise.control."}

// reportUnknown reports a setting whose key does not exist. Files and environments are shared with
// other programs and other versions of Kafka, so an unknown key there does not stop the broker.
func (l *loader) reportUnknown(s Setting) {
	isRemoved := slices.ContainsFunc(removedKeys, func(r string) bool {
		return s.Key == r || (strings.HasSuffix(r, ".") && strings.HasPrefix(s.Key, r))
	})
	isPlugin := slices.ContainsFunc(pluginPrefixes, func(p string) bool { return strings.HasPrefix(s.Key, p) })
	isFlag := s.From == FromFlag
	// CheckProtection fails for a key that asks for a restriction which would not be enforced.
	switch err := CheckProtection(s.Key, s.Value); {
	case err != nil:
		l.rejectSetting(s, "%w", err)
	case isRemoved && strings.HasPrefix(s.Key, "advertised."):
		l.report(s, isFlag, "%s no longer exists in Kafka 4 and has no effect; set advertised.listeners", s.Key)
	case isRemoved:
		l.report(s, isFlag, "%s no longer exists in Kafka 4 and has no effect", s.Key)
	case isPlugin && !isFlag:
		l.warnAboutSetting(s, "%s belongs to a Java plug-in and has no effect", s.Key)
	case isFlag:
		l.rejectSetting(s, "%s", describeUnknown(s.Key))
	case isMisspelledProtection(s): // to be safe, also a stray JAAS line that ends with "required"
		l.rejectSetting(s, "ignoring this setting could leave the node open: %s", describeUnknown(s.Key))
	case isStrayLine(s):
		l.unknown = append(l.unknown, s.Where()+": "+strayLineMessage)
	default:
		l.unknown = append(l.unknown, s.Where()+": "+describeUnknown(s.Key))
	}
}

// strayLineMessage does not quote the line, which may be part of a password or a private key.
const strayLineMessage = `this line sets no known key; if it continues a value, end the previous line with \`

// dottedKey matches the usual form of a key. Passwords, JAAS options and PEM lines rarely have it.
var dottedKey = regexp.MustCompile(`^[A-Za-z][\w-]*(\.[\w-]+)+$`)

// isStrayLine reports whether s is a line of a file that resembles neither a key with a value nor a
// misspelled key. It is probably the rest of a multi-line value whose backslash is missing.
func isStrayLine(s Setting) bool {
	if _, _, known := LookupBroker(s.Key); known || s.From != FromFile {
		return false
	}
	if s.Value == "" {
		return true
	}
	resemblesKey := dottedKey.MatchString(s.Key) || Nearest(ScopeBroker, s.Key) != ""
	return !resemblesKey
}

// isMisspelledProtection reports whether a setting with an unknown key has a value that turns on ACLs
// or client certificates.
func isMisspelledProtection(s Setting) bool {
	value := strings.TrimSpace(s.Value)
	return value == StandardAuthorizer || strings.EqualFold(value, ClientAuthRequired)
}

func describeUnknown(key string) string {
	return fmt.Sprintf("unknown key %q; %s", abbreviate(key), suggestion(key))
}

func suggestion(key string) string {
	if strings.HasPrefix(key, providerPrefix) {
		return "config.providers does not list this provider, or the provider has no such parameter"
	}
	prefix := ""
	if rest, ok := strings.CutPrefix(key, listenerPrefix); ok {
		listener, rest, _ := strings.Cut(rest, ".")
		prefix, key = listenerPrefix+abbreviate(listener)+".", rest
	}
	if near := Nearest(ScopeBroker, key); near != "" {
		return fmt.Sprintf("did you mean %s%s?", prefix, near)
	}
	return "`moldau config docs` lists all keys"
}

// warnAboutReplicationFactors warns about replication factors that a single broker cannot satisfy,
// unless the configuration refers to other nodes.
func (l *loader) warnAboutReplicationFactors() {
	_, joins := l.byKey[JoinKey]
	roles, hasRoles := l.byKey["process.roles"]
	controllers := l.byKey["controller.quorum.voters"].Value + l.byKey["controller.quorum.bootstrap.servers"].Value
	hasOneRole := hasRoles && len(splitList(roles.Value)) == 1
	hasSeveralControllers := strings.Contains(controllers, ",")
	if joins || hasOneRole || hasSeveralControllers {
		return
	}
	for _, f := range [...]struct{ key, consequence string }{
		{"default.replication.factor", "topics can be created only with an explicit replication factor"},
		{"offsets.topic.replication.factor", "groups do not work unless __consumer_offsets already exists"},
		{"transaction.state.log.replication.factor",
			"transactions do not work unless __transaction_state already exists"},
		{"share.coordinator.state.topic.replication.factor",
			"share groups do not work unless __share_group_state already exists"},
	} {
		if s, ok := l.byKey[f.key]; ok && strings.TrimSpace(s.Value) != "1" {
			l.warnAboutSetting(s,
				"%s=%s needs as many brokers, and there is one: %s; set it to 1 or add brokers",
				s.Key, s.Shown(), f.consequence)
		}
	}
}
