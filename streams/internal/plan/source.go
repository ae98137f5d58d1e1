package plan

import (
	"regexp"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// Source holds the settings of a source node.
type Source struct {
	Keys         data.Serde
	Values       any          // a serde.Serde
	Encoding     *KeyEncoding // says which bytes of a key are hashed; nil if keys do not choose the partition
	Group        *KeyGroup    // the sources whose records meet its own by key
	SkipKeyCheck bool         // do not verify that keys are in the partitions that they map to
	Latest       bool         // without a committed offset, it starts at the end of the topic
	IsTable      bool         // it is the source of a TableSource
	LoadsFirst   bool         // it feeds a table with LoadFirst
	ExtractTime  any          // an operator.TimestampExtractor, or nil
	KeepNullKeys bool         // this repartition source also gets the records with null keys
	IsRouted     bool         // its records are sent to an explicit partition, whatever their keys
	// FeedsStateByKey is set if an operator keeps or reads state by the keys of its records.
	FeedsStateByKey bool
	// DrainFirst keeps its records from overtaking those that AsyncMapValues still works on.
	DrainFirst bool
	// MustNotLoseRecords keeps Config.OnFailure from skipping a record that a broker rejects or
	// that cannot be decoded. It is set for every internal topic but that of a repartitioned
	// stream.
	MustNotLoseRecords bool
	HasTableChanges    bool // it is the topic of a GroupTable, a TopN or a join of tables
	// UserHeaders is set if operators add headers of their own to the topic's records. It returns a
	// record's headers without those, for Config.OnFailure.
	UserHeaders func([]moldau.Header) []moldau.Header
	// sort is nil without Builder.SortInputs.
	sort *taskrunner.InputSort
	// Repartition applies Builder.RepartitionInputs to the source of an input topic.
	Repartition func()
	// Pattern is nil if the node reads a single topic.
	Pattern *regexp.Regexp
	// NewFieldFinder becomes that of a taskrunner.InputTable.
	NewFieldFinder func() taskrunner.FieldFinder
	// Open opens the downstream handlers in a task. Its result creates one decoder per topic.
	Open func(*taskrunner.Task) func(topic string) taskrunner.SourceHandler
}

// RegisterSource records that n reads topic. No other source may read it.
func (b *Builder) RegisterSource(n *Node, topic string) {
	if err := ident.CheckTopicName(topic); err != nil {
		b.AddError("%v", err)
	}
	if n.HasInternalTopic {
		b.ownerOf(n).claim(topic)
	}
	if other := b.Topics[topic]; other != nil && (!n.HasInternalTopic || !other.HasInternalTopic) {
		b.AddError("topic %s already has a source: reuse the Stream that Source returned", topic)
	}
	b.Topics[topic] = n
	n.Topic = topic
}

// AsRunnerSource returns what identifies the topics of the source n.
func (n *Node) AsRunnerSource() taskrunner.Source {
	return taskrunner.Source{Topic: n.Topic, Pattern: n.Source.Pattern, Internal: n.HasInternalTopic}
}

// internalFields returns the JSON fields in the topic of the source n, if the application writes it.
func (n *Node) internalFields() [][]string {
	if !n.HasInternalTopic {
		return nil
	}
	return data.RowFields(n.Source.Keys, n.Source.Values)
}
