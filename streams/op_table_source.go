package streams

import "github.com/moldau/moldau/streams/serde"

// TableSource reads a topic as a table. A record with a null value deletes its row, and one with a
// null key is dropped. Updates apply in offset order, regardless of timestamps, unless the table
// is Versioned. It is materialized only if its store is named or an operator reads it (ST-60).
func TableSource[K, V any](
	b *Builder, topic string, keys serde.Serde[K], values serde.Serde[V], opts ...TableSourceOption,
) Table[K, V] {
	o := parseOptions(opts)
	source, table, name := b.addTableSourceNodes(topic, o)
	s := newSourceStream(b, source, topic, keys, values, o)
	spec := &storeSpec{name: name, changelog: !o.loggingDisabled, timestamped: true}
	t := tableFromStream(s, table, spec, o)
	t.source = source // for WithPartitioner and WithTimestampExtractor, which change the source node
	return t
}

// addTableSourceNodes adds the source and table nodes for topic and returns them with the store
// name.
func (b *Builder) addTableSourceNodes(topic string, o *options) (source, table *node, storeName string) {
	storeName = o.store // from Materialized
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
