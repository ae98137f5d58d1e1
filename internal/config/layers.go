package config

import (
	"strconv"

	"github.com/moldau/moldau/internal/kit/saturate"
)

// Source says which layer a value comes from. The values are those of DescribeConfigs (C-31).
type Source int8

// The sources.
const (
	SourceUnknown              Source = 0
	SourceTopic                Source = 1
	SourceDynamicBroker        Source = 2
	SourceDynamicDefaultBroker Source = 3
	SourceStaticBroker         Source = 4
	SourceDefault              Source = 5
	SourceBrokerLogger         Source = 6
	SourceClientMetrics        Source = 7
	SourceGroup                Source = 8
)

var sourceNames = [...]string{"unknown", "topic", "dynamic broker", "dynamic default broker",
	"static broker", "default",
	"broker logger", "client metrics", "group"}

func (s Source) String() string {
	if s < 0 || int(s) >= len(sourceNames) {
		return "source " + strconv.Itoa(int(s))
	}
	return sourceNames[s]
}

// Layers holds the explicitly set values by key, in descending order of precedence. A nil map is an
// empty layer.
type Layers struct {
	Resource map[string]string // overrides of one topic, group or subscription; ignored for broker keys
	Broker   map[string]string // dynamic, for this broker
	Default  map[string]string // dynamic, for all brokers
	Static   map[string]string // file, environment and flags: Settings.Static
}

// An Entry is the effective value of a key.
type Entry struct {
	Value    string
	Null     bool // there is no value, or it must not be shown
	Source   Source
	Synonyms []Contribution
}

// A Contribution is one candidate value of an Entry, which DescribeConfigs lists as a synonym.
type Contribution struct {
	Name   string
	Value  string
	Null   bool // the value must not be shown
	Source Source
}

// Effective returns the value of k and its synonyms as DescribeConfigs shows them: highest
// precedence first, with sensitive values hidden (C-31, C-32, C-38).
//
// A synonym is a broker key that supplies the value of k, and the primary name is the synonym with
// the highest precedence, such as log.retention.ms. For a broker key, the list starts at the key's
// own name, as in Kafka. For other keys, it has all synonyms that are set, and is empty if there
// are only defaults and the primary name has none. That differs from Kafka, which starts at the
// primary name there too, and so does not show that a topic's retention.ms comes from a
// log.retention.hours in the file.
func (l Layers) Effective(k *Key) Entry {
	var e Entry
	e.Value, e.Null, e.Source = l.value(k)
	if v, ok := l.Resource[k.Name]; ok && k.Scope != ScopeBroker {
		e.Synonyms = append(e.Synonyms, Contribution{Name: k.Name, Value: displayValue(k, v), Source: e.Source})
	}
	e.Synonyms = append(e.Synonyms, l.contributions(k)...)
	e.Value = k.redactURL(e.Value) // hides the credentials in a URL
	for i := range e.Synonyms {
		e.Synonyms[i].Value = k.redactURL(e.Synonyms[i].Value)
	}
	if k.Sensitive() {
		e.Value, e.Null = "", true
		for i := range e.Synonyms {
			e.Synonyms[i].Value, e.Synonyms[i].Null = "", true
		}
	}
	return e
}

// A layer is one of the broker's maps with its source.
type layer struct {
	values map[string]string
	source Source
}

func (l Layers) brokerLayers() [3]layer {
	return [3]layer{
		{l.Broker, SourceDynamicBroker},
		{l.Default, SourceDynamicDefaultBroker},
		{l.Static, SourceStaticBroker},
	}
}

// value returns the value of k without hiding sensitive values. Layer precedence outranks synonym
// order: a dynamic lower-priority synonym overrides a static higher-priority one. A broker key is
// looked up by its own name only. Its Synonyms are the same setting in all units, including the key
// itself, and are only listed by DescribeConfigs.
func (l Layers) value(k *Key) (value string, isNull bool, source Source) {
	if k.Scope == ScopeBroker {
		for _, layer := range l.brokerLayers() {
			if v, ok := layer.values[k.Name]; ok {
				return displayValue(k, v), false, layer.source
			}
		}
		return k.Default, k.NoDefault, SourceDefault
	}
	if v, ok := l.Resource[k.Name]; ok {
		return displayValue(k, v), false, k.resourceSource()
	}
	if l.isQueueLockDuration(k.Name) {
		return strconv.FormatInt(QueueLockDuration.Milliseconds(), 10), false, SourceDefault
	}
	for _, layer := range l.brokerLayers() {
		for _, s := range k.Synonyms {
			if v, ok := layer.values[s.Name]; ok {
				return s.convert(brokerDisplayValue(s.Name, v)), false, layer.source
			}
		}
	}
	return k.Default, k.NoDefault, SourceDefault
}

// contributions returns the values of k's synonyms in the broker's layers, followed by their
// defaults.
func (l Layers) contributions(k *Key) []Contribution {
	var set, defaults []Contribution
	for _, layer := range l.brokerLayers() {
		for _, s := range k.Synonyms {
			if v, ok := layer.values[s.Name]; ok {
				set = append(set, Contribution{
					Name:   s.Name,
					Value:  brokerDisplayValue(s.Name, v),
					Source: layer.source,
				})
			}
		}
	}
	for _, s := range k.Synonyms {
		if b, ok := Lookup(ScopeBroker, s.Name); ok && !b.NoDefault {
			defaults = append(defaults, Contribution{Name: s.Name, Value: b.Default, Source: SourceDefault})
		}
	}
	all := append(set, defaults...)
	switch {
	// A group key that no broker key supplies lists only its own default.
	case k.Scope == ScopeGroup && len(k.Synonyms) == 0:
		return []Contribution{{Name: k.Name, Value: k.Default, Null: k.NoDefault, Source: SourceDefault}}
	case k.Scope == ScopeBroker: // as in Kafka, the list starts at the key's own name
		for i, c := range all {
			if c.Name == k.Name {
				return all[i:]
			}
		}
		if k.Type == TypeUnknown {
			return l.unknownKeyContributions(k.Name)
		}
		return nil
	case len(set) == 0 && len(defaults) > 0 && defaults[0].Name != k.Synonyms[0].Name:
		return nil // there are only defaults, and the primary name has none
	}
	return all
}

// unknownKeyContributions returns the value of an unrecognized key in each layer that sets it
// (C-33).
func (l Layers) unknownKeyContributions(name string) []Contribution {
	var all []Contribution
	for _, layer := range l.brokerLayers() {
		if v, ok := layer.values[name]; ok {
			all = append(all, Contribution{Name: name, Value: v, Source: layer.source})
		}
	}
	return all
}

// resourceSource is the source of an override on the resource itself.
func (k *Key) resourceSource() Source {
	switch k.Scope {
	case ScopeTopic:
		return SourceTopic
	case ScopeGroup:
		return SourceGroup
	case ScopeClientMetrics:
		return SourceClientMetrics
	}
	return SourceUnknown
}

// displayValue returns the canonical form of v, or v unchanged if it is invalid for k.
func displayValue(k *Key, v string) string {
	if canonical, err := k.Canonical(v); err == nil {
		return canonical
	}
	return v
}

func brokerDisplayValue(name, v string) string {
	if k, ok := Lookup(ScopeBroker, name); ok {
		return displayValue(k, v)
	}
	return v
}

// convert scales a value of the synonym to the key's unit, for example 24 hours to 86400000
// milliseconds. When scaling, a negative value means "no limit" and becomes -1, and overflow
// saturates.
func (s Synonym) convert(v string) string {
	if s.Scale == 1 {
		return v
	}
	n, err := strconv.ParseInt(v, 10, 64)
	switch {
	case err != nil:
		return v
	case n < 0:
		return "-1"
	}
	return strconv.FormatInt(saturate.Mul(n, s.Scale), 10)
}
