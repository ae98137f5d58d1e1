// Package config defines, loads and validates the configuration of brokers, topics, groups and
// client metrics subscriptions.
//
// Each key is declared once, in the tables in keys_*.go, with its Kafka name and type, default,
// valid values, update mode, one line of documentation, and whether this broker implements it.
// table.go adds the synonyms of each key.
//
// Load combines a properties file, the environment and flags into Settings. Layers stacks these
// static values with the cluster's dynamic configs. Layers.Effective provides the entries of a
// DescribeConfigs response, and ResolveBroker, ResolveTopic and ResolveGroup produce the typed
// structs that the rest of the program reads.
package config

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/kit/redact"
)

// Scope is the type of resource that a key belongs to. The values are the protocol's config
// resource types (C-30).
type Scope int8

// The scopes.
const (
	ScopeTopic         Scope = 2
	ScopeBroker        Scope = 4
	ScopeClientMetrics Scope = 16
	ScopeGroup         Scope = 32
)

func (s Scope) String() string {
	switch s {
	case ScopeTopic:
		return "topic"
	case ScopeBroker:
		return "broker"
	case ScopeClientMetrics:
		return "client metrics"
	case ScopeGroup:
		return "group"
	}
	return fmt.Sprintf("resource type %d", int8(s))
}

// Type is the type of a key's value. The values are those of DescribeConfigs.
type Type int8

// The value types. TypeUnknown is the type of an unrecognized key that a broker stores anyway
// (C-33).
const (
	TypeUnknown Type = iota
	TypeBoolean
	TypeString
	TypeInt
	TypeShort
	TypeLong
	TypeDouble
	TypeList
	TypeClass
	TypePassword
)

var typeNames = [...]string{
	"UNKNOWN", "BOOLEAN", "STRING", "INT", "SHORT", "LONG", "DOUBLE", "LIST", "CLASS", "PASSWORD",
}

func (t Type) String() string {
	if t < 0 || int(t) >= len(typeNames) {
		return fmt.Sprintf("type %d", int8(t))
	}
	return typeNames[t]
}

// Update is the update mode of a key: whether and how it can be changed dynamically.
type Update int8

// The update modes. An UpdateStatic key requires a restart. An UpdatePerBroker key can be changed
// dynamically for one broker, and an UpdateClusterWide key also as the default for all brokers.
// Keys of topics, groups and subscriptions are always UpdateClusterWide.
const (
	UpdateStatic Update = iota
	UpdatePerBroker
	UpdateClusterWide
)

func (u Update) String() string {
	switch u {
	case UpdatePerBroker:
		return "per-broker"
	case UpdateClusterWide:
		return "cluster-wide"
	}
	return "static"
}

// A Synonym is a broker key that supplies the value of another key when that key is unset.
type Synonym struct {
	Name  string
	Scale int64 // unit conversion factor, such as 3600000 for hours to milliseconds
}

// A Key is the immutable definition of one configuration key.
type Key struct {
	Name      string
	Type      Type
	Default   string // as DescribeConfigs shows it
	NoDefault bool   // the default is null
	Scope     Scope
	Update    Update
	Effect    bool // false: the key is accepted but ignored
	Doc       string
	// Synonyms are the broker keys that supply the value when this key is unset, in order of
	// precedence (C-32). For a broker key, they are the variants of the setting in all units,
	// including the key itself.
	Synonyms []Synonym

	rule validator
}

// Sensitive reports whether the value must be hidden because it is a password or the key is unknown
// (C-38).
func (k *Key) Sensitive() bool { return k.Type == TypePassword || k.Type == TypeUnknown }

// ReadOnly reports whether the value cannot be changed while the broker runs.
func (k *Key) ReadOnly() bool { return k.Update == UpdateStatic }

// Valid describes the key's valid values. It is empty if every value of the key's type is valid.
func (k *Key) Valid() string { return k.rule.text }

// Check validates value. The error includes the key and, unless the key is sensitive, the value.
func (k *Key) Check(value string) error {
	_, err := k.Canonical(value)
	return err
}

// Canonical validates value like Check and returns it as DescribeConfigs shows it: trimmed, with
// doubles in Java's format ("1.0" for 1), and with list elements deduplicated and joined by commas
// without spaces.
func (k *Key) Canonical(value string) (string, error) {
	canonical, err := k.Type.canonical(value)
	if err == nil && k.rule.check != nil {
		err = k.rule.check(k.Type, canonical)
	}
	hasURLSecret := err != nil && strings.Contains(value, "://") && redact.URL(value) != value
	switch {
	case hasURLSecret && !k.Sensitive(): // err may quote the secret
		return "", fmt.Errorf("%s=%q: the value is invalid, and must not contain credentials",
			k.Name, abbreviate(redact.URL(value)))
	case err != nil && k.Sensitive(): // no sensitive key has a rule whose error quotes the value
		return "", fmt.Errorf("%s: %w", k.Name, err)
	case err != nil:
		return "", fmt.Errorf("%s=%q: %w", k.Name, abbreviate(value), err)
	}
	return canonical, nil
}

// CheckAlter returns an error if the broker key cannot be changed dynamically. perBroker is true if
// the change targets one broker and false if it targets the cluster-wide default (C-33, C-34).
func (k *Key) CheckAlter(perBroker bool) error {
	switch {
	case k.Update == UpdateStatic:
		return fmt.Errorf("%s cannot be changed while the broker runs: "+
			"set it in the configuration and start the broker again", k.Name)
	case k.Update == UpdatePerBroker && !perBroker:
		return fmt.Errorf("%s can only be changed for one broker, not for all: name the broker", k.Name)
	}
	return nil
}

// Lookup finds a key by its exact name, including the hidden keys, which DescribeConfigs does not
// list.
func Lookup(scope Scope, name string) (*Key, bool) {
	k, ok := tables[scope].byName[name]
	return k, ok
}

// Keys returns the keys of scope that DescribeConfigs lists, sorted by name. The caller owns the
// slice.
func Keys(scope Scope) []*Key {
	return slices.Clone(tables[scope].listed)
}

// KeysFor returns the keys that DescribeConfigs lists for a resource with the given overrides, sorted by
// name. A hidden key is among them if it is set.
func KeysFor(scope Scope, overrides map[string]string) []*Key {
	keys := slices.DeleteFunc(Keys(scope), func(k *Key) bool { return !k.IsListedFor(overrides) })
	for name := range overrides { // order does not matter: the keys are sorted
		if k, ok := Lookup(scope, name); ok && !slices.Contains(keys, k) {
			keys = append(keys, k)
		}
	}
	slices.SortFunc(keys, func(a, b *Key) int { return strings.Compare(a.Name, b.Name) })
	return keys
}

// IsListedFor reports whether DescribeConfigs lists k for a resource with the given overrides. The
// topic keys that Apache Kafka lacks are listed only if they are set, because tools copy the whole
// list.
func (k *Key) IsListedFor(overrides map[string]string) bool {
	_, isSet := overrides[k.Name]
	isOwnTopicKey := k.Scope == ScopeTopic && strings.HasPrefix(k.Name, "moldau.")
	return isSet || (!isOwnTopicKey && !strings.HasPrefix(k.Name, "confluent."))
}

// AllKeys returns every key of scope, including the hidden ones, sorted by name.
func AllKeys(scope Scope) []*Key {
	return slices.SortedFunc(maps.Values(tables[scope].byName), func(a, b *Key) int {
		return strings.Compare(a.Name, b.Name)
	})
}

// DocumentedKeys returns the listed keys of scope and the hidden ones that have an effect, sorted by name.
func DocumentedKeys(scope Scope) []*Key {
	return slices.DeleteFunc(AllKeys(scope), func(k *Key) bool { return !k.Effect && !slices.Contains(Keys(scope), k) })
}

// DynamicKey returns the Key that describes an entry of a broker's dynamic config. With a listener prefix
// it has the type of the plain key, so a password stays hidden.
func DynamicKey(name string) *Key {
	k, ok := Lookup(ScopeBroker, baseName(name))
	switch {
	case !ok:
		return Unknown(ScopeBroker, name)
	case k.Name == name:
		return k
	}
	prefixed := *k
	prefixed.Name = name
	prefixed.Synonyms = append([]Synonym{{Name: name}}, k.Synonyms...)
	return &prefixed
}

// Unknown returns a sensitive, read-only Key for an unrecognized name that a broker stores anyway
// (C-33).
func Unknown(scope Scope, name string) *Key {
	return &Key{Name: name, Type: TypeUnknown, NoDefault: true, Scope: scope}
}

// Nearest returns the known key of scope that is most similar to name, or "" if none is close. In
// the broker scope, a topic key maps to the broker key that supplies its default, and a name such
// as cluster.id maps to moldau.cluster.id.
func Nearest(scope Scope, name string) string {
	if scope == ScopeBroker {
		if k, ok := Lookup(ScopeTopic, name); ok && len(k.Synonyms) > 0 {
			return k.Synonyms[0].Name
		}
		if k, ok := Lookup(ScopeBroker, "moldau."+name); ok {
			return k.Name
		}
	}
	name = strings.ToLower(name)
	best := ""
	bestDistance := max(2, len(name)/4) + 1 // a close key is at most two edits, or a quarter of name, away
	for _, k := range tables[scope].listed {
		if d := EditDistance(name, k.Name, bestDistance); d < bestDistance {
			best, bestDistance = k.Name, d
		}
	}
	return best
}

// EditDistance returns the number of insertions, deletions, substitutions and adjacent
// transpositions that turn a into b, capped at limit.
func EditDistance(a, b string, limit int) int {
	if diff := len(a) - len(b); diff >= limit || -diff >= limit {
		return limit
	}
	// These are three consecutive rows of the table of distances between the prefixes of a and b.
	before := make([]int, len(b)+1)
	prev := make([]int, len(b)+1)
	row := make([]int, len(b)+1)
	for j := range prev {
		prev[j] = j
	}
	for i := 1; i <= len(a); i++ {
		row[0] = i
		rowMin := i
		for j := 1; j <= len(b); j++ {
			cost := 1
			if a[i-1] == b[j-1] {
				cost = 0
			}
			row[j] = min(prev[j]+1, row[j-1]+1, prev[j-1]+cost)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				row[j] = min(row[j], before[j-2]+1)
			}
			rowMin = min(rowMin, row[j])
		}
		if rowMin >= limit {
			return limit
		}
		before, prev = prev, before
		prev, row = row, prev // the oldest row is reused
	}
	return min(prev[len(b)], limit)
}

// abbreviate truncates a value for an error message, because clients can send very long values.
func abbreviate(value string) string {
	const maxBytes = 200
	if len(value) <= maxBytes {
		return value
	}
	return strings.ToValidUTF8(value[:maxBytes], "") + "…"
}
