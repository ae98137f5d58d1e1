package apply

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/client/schemas"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/units"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/schemaformat"
)

// decodeDocument adds the declarations of one YAML document to the manifest. The decoder adds each
// mistake to d.mistakes with its position in the file, and continues. d.object takes the allowed
// keys, parseField gives nil for an absent or invalid field, and orZero turns that into the zero
// value.
func (d *decoder) decodeDocument(root *yaml.Node) {
	known := slices.Concat(Sections(), []string{"clusterId", RunSection}, WorkerSections())
	o := d.object(field{at: d.at(root), name: "the file", value: root}, known...)
	d.decodeWorkers(o)
	if d.sources.OnlyWorkers {
		return
	}
	m := d.manifest
	for _, section := range o.fields {
		// A kind of resource may be pruned only if some file has its section.
		m.sections[section.name] = true
	}
	if id := d.text(o.get("clusterId")); id != "" {
		m.clusterIDs = append(m.clusterIDs, declaredClusterID{at: o.get("clusterId").at, id: id})
	}
	for _, s := range d.decodeConfigs(o.get("clusterConfigs"), config.ScopeBroker) {
		d.declare(s.at, "the cluster config "+s.key)
		m.clusterConfigs = append(m.clusterConfigs, s)
	}
	m.topics = append(m.topics, decodeAll(d, o.get("topics"), d.decodeTopic)...)
	m.queues = append(m.queues, decodeAll(d, o.get("queues"), d.decodeQueue)...)
	m.groups = append(m.groups, decodeAll(d, o.get("groups"), d.decodeGroup)...)
	m.users = append(m.users, decodeAll(d, o.get("users"), d.decodeUser)...)
	m.acls = append(m.acls, slices.Concat(decodeAll(d, o.get("acls"), d.decodeACLs)...)...)
	m.quotas = append(m.quotas, decodeAll(d, o.get("quotas"), d.decodeQuota)...)
	m.subjects = append(m.subjects, decodeAll(d, o.get("schemas"), d.decodeSubject)...)
}

func decodeAll[T any](d *decoder, list field, decode func(field) T) (all []T) {
	for _, item := range d.items(list) {
		all = append(all, decode(item))
	}
	return all
}

// decodeName returns the field that identifies o, and reports a second declaration of that name.
func (d *decoder) decodeName(o object, key, kind string) string {
	name := d.text(d.required(o, key))
	if name != "" {
		d.declare(o.at, kind+" "+name)
	}
	return name
}

func (d *decoder) decodeTopic(item field) topic {
	o := d.object(item, "name", "partitions", "replicationFactor", "configs")
	t := d.decodeTopicProperties(o)
	t.name = d.text(d.required(o, "name"))
	d.declareTopic(t)
	return t
}

func (d *decoder) decodeTopicProperties(o object) topic {
	return topic{
		at:                o.at,
		partitions:        orZero(parseField(d, o.get("partitions"), parseCount[int32])),
		replicationFactor: orZero(parseField(d, o.get("replicationFactor"), parseCount[int16])),
		configs:           d.decodeConfigs(o.get("configs"), config.ScopeTopic),
	}
}

func (t topic) hasProperties() bool {
	return t.partitions != 0 || t.replicationFactor != 0 || len(t.configs) > 0
}

func (d *decoder) declareTopic(t topic) {
	if t.name == "" {
		return
	}
	if err := ident.CheckTopicName(t.name); err != nil {
		d.mistakes.add(t.at, err)
	}
	// Kafka refuses two topics whose metrics would have the same name.
	what := "topic " + t.name
	collisionKey := "topics like " + strings.ReplaceAll(t.name, ".", "_")
	_, isDuplicate := d.declared[what]
	if first, collides := d.declared[collisionKey]; collides && !isDuplicate {
		d.mistakes.addf(t.at, "%s differs from the one at %s only in '.' and '_'", what, first)
	}
	d.declared[collisionKey] = t.at
	d.declare(t.at, what)
}

// decodeQueue decodes a queue: a share group together with its topic and its dead-letter topic.
func (d *decoder) decodeQueue(item field) declaredQueue {
	o := d.object(item, "name", "topic", "deadLetterTopic", "partitions", "replicationFactor", "configs",
		"attempts", "backoff", "backoffMax", "lockDuration", "delay", "orderByKey")
	q := declaredQueue{at: o.at, topic: d.decodeTopicProperties(o)}
	q.spec = queue.Spec{
		Name:            d.decodeName(o, "name", "queue"),
		Topic:           d.text(o.get("topic")),
		DeadLetterTopic: d.text(o.get("deadLetterTopic")),
		Attempts:        parseField(d, o.get("attempts"), parseCount[int]),
		Backoff:         parseField(d, o.get("backoff"), parseDuration),
		BackoffMax:      parseField(d, o.get("backoffMax"), parseDuration),
		LockDuration:    parseField(d, o.get("lockDuration"), parseDuration),
		Delay:           parseField(d, o.get("delay"), parseDuration),
		OrderByKey:      parseField(d, o.get("orderByKey"), parseBool),
	}
	q.topic.name = cmp.Or(q.spec.Topic, q.spec.Name)
	// Declaring the topic makes any other declaration of it a mistake.
	if q.topic.hasProperties() { // otherwise several queues may share the topic
		d.declareTopic(q.topic)
	}
	// The section "groups" must not set the same configs again.
	for _, s := range q.settings() {
		d.declare(q.at, describeGroupConfig(q.spec.Name, s.key))
	}
	return q
}

// settings returns the configs that the queue declares for its group.
func (q declaredQueue) settings() (settings []setting) {
	configs := q.spec.GroupConfigs()
	for _, key := range slices.Sorted(maps.Keys(configs)) {
		settings = append(settings, setting{at: q.at, key: key, value: configs[key]})
	}
	return settings
}

func describeGroupConfig(group, key string) string {
	return fmt.Sprintf("the config %s of group %s", key, group)
}

func (d *decoder) decodeGroup(item field) group {
	o := d.object(item, "name", "configs")
	g := group{at: o.at, name: d.decodeName(o, "name", "group")}
	g.configs = d.decodeConfigs(d.required(o, "configs"), config.ScopeGroup)
	for _, s := range g.configs {
		d.declare(s.at, describeGroupConfig(g.name, s.key))
	}
	return g
}

func (d *decoder) decodeConfigs(configs field, scope config.Scope) (settings []setting) {
	// An empty "configs:" is the same as none. An empty clusterConfigs section would let --prune
	// delete all cluster configs, so it must be written explicitly as {}.
	isEmpty := configs.value != nil && isNull(configs.value)
	if isEmpty && scope != config.ScopeBroker {
		return nil
	}
	for _, f := range d.fields(configs) {
		key, err := findKey(scope, f.name)
		if err != nil {
			d.mistakes.add(f.at, err)
			continue
		}
		text, ok := d.configText(f, key)
		if !ok {
			continue
		}
		value, err := parseConfig(key, text)
		if err != nil {
			d.mistakes.add(f.at, err)
			continue
		}
		settings = append(settings, setting{at: f.at, key: f.name, value: value})
	}
	return settings
}

// configText returns the value of a config, with the elements of a list joined by commas.
func (d *decoder) configText(f field, key *config.Key) (text string, ok bool) {
	if key.Type == config.TypeList && f.value.Kind == yaml.SequenceNode {
		return strings.Join(decodeAll(d, f, d.text), ","), true
	}
	return d.scalar(f)
}

// findKey returns the definition of a config that a file may set. An unknown key of a topic or a
// group is left to the brokers unless it looks like a typo, because other products and releases
// have more keys. An unknown key of the cluster is refused, because the brokers would accept any.
func findKey(scope config.Scope, name string) (*config.Key, error) {
	key, isKnown := config.Lookup(scope, name)
	if scope == config.ScopeBroker {
		key, _, isKnown = config.LookupBroker(name)
	}
	if isKnown {
		return key, key.CheckAlter(false /* perBroker */)
	}
	if scope == config.ScopeBroker || isTypo(name, config.Nearest(scope, name)) {
		return nil, unknownKeyError(scope, name)
	}
	if units.KindOf(name) != units.Count { // the name shows that the value is a duration or a size
		return &config.Key{Name: name, Type: config.TypeLong}, nil
	}
	return &config.Key{Name: name, Type: config.TypeString}, nil
}

func unknownKeyError(scope config.Scope, name string) error {
	if nearest := config.Nearest(scope, name); nearest != "" {
		return fmt.Errorf("unknown %s config %q; did you mean %s?", scope, name, nearest)
	}
	return fmt.Errorf("unknown %s config %q; list the keys with: moldau config docs", scope, name)
}

// defaultEntity stands for every user, client ID or address that has no quota of its own.
const defaultEntity = "<default>"

// quotaEntityTypes maps the fields of a quota to Kafka's entity types.
var quotaEntityTypes = map[string]string{"user": "user", "clientId": "client-id", "ip": "ip"}

func (d *decoder) decodeQuota(item field) quota {
	o := d.object(item, "user", "clientId", "ip", "limits")
	q := quota{at: o.at, entity: admin.QuotaEntity{}, limits: map[string]float64{}}
	for _, f := range o.fields {
		entityType, isEntity := quotaEntityTypes[f.name]
		if !isEntity {
			continue
		}
		name := d.text(f)
		switch err := admin.CheckQuotaName(name); {
		case name == defaultEntity:
			q.entity[entityType] = nil
		case err != nil:
			d.mistakes.addf(f.at, "%s: %v, with %s", f.name, err, defaultEntity)
		default:
			q.entity[entityType] = &name
		}
	}
	if len(q.entity) == 0 {
		d.mistakes.addf(o.at, "user, clientId or ip is missing")
	}
	d.checkUserName(o.get("user").at, orZero(q.entity["user"]))
	d.declare(o.at, "the quota of "+q.entity.String())
	for _, f := range d.fields(d.required(o, "limits")) {
		parse := func(text string) (float64, error) { return parseQuota(f.name, text) }
		q.limits[f.name] = orZero(parseField(d, f, parse))
	}
	return q
}

var compatibilityLevels = []string{
	"NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE",
}

// decodeEnum returns the allowed word that equals the field's value regardless of case, or "".
func (d *decoder) decodeEnum(f field, allowed ...string) string {
	return orZero(parseField(d, f, func(text string) (string, error) {
		for _, word := range allowed {
			if strings.EqualFold(word, text) {
				return word, nil
			}
		}
		return "", fmt.Errorf("%q is not %s", text, oneOf(allowed))
	}))
}

// decodeSubject decodes a subject of the schema registry, with its schema and compatibility level.
func (d *decoder) decodeSubject(item field) subject {
	o := d.object(item, "subject", "file", "schema", "type", "references", "compatibility")
	s := subject{
		at:    o.at,
		name:  d.decodeName(o, "subject", "subject"),
		level: d.decodeEnum(o.get("compatibility"), compatibilityLevels...),
	}
	s.schema.References = decodeAll(d, o.get("references"), d.decodeReference)
	s.schema.Type = schemaformat.Type(strings.ToUpper(d.decodeEnum(o.get("type"), "avro", "protobuf", "json")))
	if o.has("file") == o.has("schema") {
		d.mistakes.addf(o.at, "a subject needs either file or schema")
		return s
	}
	s.schema.Text = d.text(o.get("schema"))
	path := d.text(o.get("file"))
	if path != "" {
		var err error
		if s.schema.Text, err = d.readRelative(path); err != nil {
			d.mistakes.add(o.get("file").at, err)
			return s
		}
	}
	if !o.has("type") {
		s.schema.Type = schemas.DetectType(path, s.schema.Text)
		if s.schema.Type == "" {
			d.mistakes.addf(o.at, "cannot tell the language of the schema; add type: avro, protobuf or json")
		}
	}
	return s
}

func (d *decoder) decodeReference(item field) schemaformat.Reference {
	o := d.object(item, "name", "subject", "version")
	return schemaformat.Reference{
		Name:    d.text(d.required(o, "name")),
		Subject: d.text(d.required(o, "subject")),
		Version: cmp.Or(orZero(parseField(d, o.get("version"), parseCount[int32])), schemas.Latest),
	}
}
