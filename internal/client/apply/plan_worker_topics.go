package apply

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
)

// The configs that the destination of a pipe inherits. Its sources must agree on the first ones.
var (
	retentionKeys = []string{cleanupPolicyKey, "retention.ms", "retention.bytes"}
	inheritedKeys = append(slices.Clip(retentionKeys),
		"min.compaction.lag.ms", "max.compaction.lag.ms", "delete.retention.ms", "max.message.bytes")
)

// topicDeriver finds the properties of the topics that workers write, which may follow from each other.
type topicDeriver struct {
	*planner
	writers  []writer
	existing map[resource]describedConfigs // of the inputs and outputs
	resolved map[string]*shape             // nil for a topic that will not exist
}

// writer is an output with its worker.
type writer struct {
	Output
	worker worker
}

// shape is what a topic will have.
type shape struct {
	partitions int32
	configs    map[string]string // that are set on it
}

func (p *planner) deriveTopics(ctx context.Context) (err error) {
	d := &topicDeriver{planner: p, resolved: map[string]*shape{}}
	var inputs []resource
	for _, w := range p.manifest.workers {
		for _, o := range w.Outputs {
			d.writers = append(d.writers, writer{o, w})
			p.workerTopics = append(p.workerTopics, o.Name)
			for _, name := range slices.Concat(o.Like, []string{o.Name}) {
				if p.topics[name] != nil && !slices.Contains(inputs, topicResource(name)) {
					inputs = append(inputs, topicResource(name))
				}
			}
		}
		p.workerTopics = append(p.workerTopics, slices.Concat(w.Inputs, w.Patterns)...)
	}
	if d.existing, err = p.cluster.readConfigs(ctx, inputs); err != nil {
		return err
	}
	for _, o := range d.writers {
		if !strings.HasSuffix(o.Name, "*") {
			d.resolve(o.Name)
		}
	}
	for _, w := range p.manifest.workers {
		for _, name := range w.Inputs {
			d.requireInput(w, name)
		}
		d.requireMode(w)
	}
	return nil
}

func (d *topicDeriver) requireInput(w worker, name string) {
	switch {
	case d.resolve(name) != nil:
	case w.AwaitsInputs:
		d.noteAtf(w.at, "%s will wait for the topic %s, which no file declares", w, name)
	default:
		d.mistakes.addf(w.at, "%s reads the topic %s, which does not exist; correct it, or declare it in topics",
			w, name)
	}
}

func (d *topicDeriver) requireMode(w worker) {
	isCompacted := func(name string) bool {
		s := d.resolved[name]
		return s != nil && strings.Contains(s.value(cleanupPolicyKey), "compact")
	}
	hasTable := slices.ContainsFunc(w.Outputs, func(o Output) bool { return o.Like != nil && isCompacted(o.Name) })
	if w.NeedsMode && hasTable && slices.ContainsFunc(w.Inputs, isCompacted) {
		d.mistakes.addf(w.at, "%s needs mode: table, which deletes a row that stops passing its filter or is routed "+
			"elsewhere, or mode: events, which leaves it in the compacted destination", w)
	}
}

// resolve returns nil unless the topic exists or the plan creates it. It adds one that a worker writes to the
// manifest.
func (d *topicDeriver) resolve(name string) *shape {
	if s, isResolved := d.resolved[name]; isResolved {
		return s
	}
	s := &shape{configs: map[string]string{}}
	d.resolved[name] = s // also for pipes that form a circle
	declared, existing := d.findDeclared(name), d.topics[name]
	o := d.findWriter(name)
	switch {
	case existing != nil:
		s.partitions = int32(len(existing.Partitions))
		maps.Copy(s.configs, d.existing[topicResource(name)].own)
	case o != nil:
		d.derive(s, o, cmp.Or(declared, new(topic)))
	case declared == nil:
		d.resolved[name] = nil
		return nil
	}
	if declared != nil {
		s.partitions = cmp.Or(declared.partitions, s.partitions)
		for _, config := range declared.configs {
			s.configs[config.key] = config.value
		}
	}
	if o != nil {
		d.declare(name, s, o)
	}
	return s
}

// findDeclared returns an element of the manifest, or nil. The topic of a queue counts if the queue would create it.
func (d *topicDeriver) findDeclared(name string) *topic {
	m := d.manifest
	if i := slices.IndexFunc(m.topics, func(t topic) bool { return t.name == name }); i >= 0 {
		return &m.topics[i]
	}
	for i, q := range m.queues {
		isOwn := q.topic.hasProperties() || q.topic.name == q.spec.Name || q.spec.Topic != ""
		if q.topic.name == name && isOwn {
			return &m.queues[i].topic
		}
		if q.deadLetterTopic() == name {
			return &topic{name: name}
		}
	}
	return nil
}

func (d *topicDeriver) findWriter(name string) (found *writer) {
	for i, o := range d.writers {
		if o.Name == name {
			return &d.writers[i]
		}
		if found == nil && (Patterns{o.Name}).match(name) {
			found = &d.writers[i]
		}
	}
	return found
}

// derive fills in the shape of a new topic.
func (d *topicDeriver) derive(s *shape, o *writer, declared *topic) {
	s.partitions = o.Partitions
	maps.Copy(s.configs, o.Configs)
	var first *shape
	for _, name := range o.Like {
		source := d.resolve(name)
		if source == nil { // requireInput reports it
			continue
		}
		if err := d.existing[topicResource(name)].err; err != nil {
			d.mistakes.add(o.worker.at, err)
		}
		first = cmp.Or(first, source)
		s.partitions = max(s.partitions, source.partitions)
		for _, key := range inheritedKeys {
			differs := slices.Contains(retentionKeys, key) && source.value(key) != first.value(key)
			if differs && !declared.hasConfig(key) {
				d.mistakes.addf(o.worker.at, "the inputs of %s differ in %s, so declare it for %s in topics",
					o.worker, key, o.Name)
			}
			if value := cmp.Or(s.configs[key], source.configs[key]); value != "" {
				s.configs[key] = value
			}
		}
	}
}

func (s *shape) value(key string) string {
	if key == cleanupPolicyKey {
		return cmp.Or(s.configs[key], "delete")
	}
	return s.configs[key]
}

func (t topic) hasConfig(key string) bool {
	return slices.ContainsFunc(t.configs, func(s setting) bool { return s.key == key })
}

// declare adds a topic that a worker writes to the manifest, or completes its declaration.
func (d *topicDeriver) declare(name string, s *shape, o *writer) {
	isNew := d.topics[name] == nil
	declared := d.findDeclared(name)
	if declared == nil && !isNew {
		return
	}
	if declared == nil {
		d.manifest.topics = append(d.manifest.topics, topic{at: o.worker.at, name: name, ignoreExisting: true})
		declared = d.findDeclared(name)
	}
	if isNew {
		declared.partitions = s.partitions
		declared.configs = slices.Clone(declared.configs)
	}
	keys := sortedKeys(o.Configs)
	if len(o.Like) > 0 {
		keys = slices.Sorted(slices.Values(inheritedKeys))
	}
	for _, key := range keys {
		switch value, isSet := s.configs[key]; {
		case declared.hasConfig(key):
		case !isNew:
			declared.derivedKeys = append(declared.derivedKeys, key)
		case isSet:
			declared.configs = append(declared.configs, setting{at: o.worker.at, key: key, value: value})
		}
	}
}
