package streams

import "github.com/moldau/moldau/streams/serde"

// TableSource reads a topic as the changes of a table: a record without a value removes its row, and one without a key is left out. An older
// record that comes later counts as a later change. The table is kept where it is named or something looks into it. (S-60)
func TableSource[K, V any](b *Builder, topic string, keys serde.Serde[K], values serde.Serde[V], opts ...Option) Table[K, V] {
	o := b.parseOptions(optNamed|optMaterialized|optEmitEach|optLogging|optFromLatest|optTimestamp, opts)
	source, table, name := b.addTableSourceNodes(topic, o)
	s := newSourceStream(b, source, topic, keys, values, o)
	return tableFromStream(s, table, &storeSpec{name: name, changelog: !o.loggingDisabled, timestamped: true}, o)
}

// addTableSourceNodes adds the nodes that read a topic as a table, and names its store.
func (b *Builder) addTableSourceNodes(topic string, o *options) (source, table *node, storeName string) {
	storeName = o.store
	if storeName == "" {
		storeName = b.generateName(topic + "-STATE-STORE-")
	}
	name := b.generateName("KSTREAM-SOURCE-")
	if o.name != "" {
		name = o.name + "-source"
	}
	source = b.addNamedNode(sourceNode, name)
	return source, b.addNode(processorNode, "KTABLE-SOURCE-", o), storeName
}
