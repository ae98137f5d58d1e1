package source

import (
	"regexp"
	"slices"

	"github.com/moldau/moldau/internal/connector/postgres"
)

// Earlier releases replaced each character that a topic or an Avro field does not allow with an
// underscore. The tables and columns that they have written keep those lossy names.

var notInTopicName = regexp.MustCompile(`[^A-Za-z0-9._-]`)

// topicOf gives two tables the same topic only if it falls back to a lossy name, or if one has kept
// such a name. checkNewTopics rejects that.
func (s *Source) topicOf(table TableName) string { return TopicOf(s.Runner.Name, table) }

// TopicOf returns the topic that a source gives a new table.
func TopicOf(source string, table TableName) string {
	const topicBytesMax = 249
	topic := source + "." + postgres.TopicPart(table.Schema) + "." + postgres.TopicPart(table.Table)
	if len(topic) > topicBytesMax {
		return lossyTopicOf(source, table)
	}
	return topic
}

func (s *Source) lossyTopicOf(table TableName) string { return lossyTopicOf(s.Runner.Name, table) }

func lossyTopicOf(source string, table TableName) string {
	return source + "." + notInTopicName.ReplaceAllString(table.String(), "_")
}

// chooseNames sets the topic of a table that is new or has been read from the position topic.
func (s *Source) chooseNames(t *table) {
	switch {
	case t.TopicID == "":
		t.Topic = s.topicOf(t.Name)
	case t.Topic == "": // an earlier release has stored it
		t.Topic = s.lossyTopicOf(t.Name)
		for _, name := range namesOf(t.Definition.Columns) {
			if t.Encoding == Avro && postgres.AvroName(name) != name {
				t.LossyColumns = append(t.LossyColumns, name)
			}
		}
	}
}

// avroNaming returns the name of a column's field, and whether the schema is to state the column's name.
func (t *table) avroNaming(column string) (field string, isStated bool) {
	if slices.Contains(t.LossyColumns, column) {
		return postgres.LossyAvroName(column), false
	}
	field = postgres.AvroName(column)
	return field, field != column
}

// hasEscapedNames reports whether an earlier release would write the table to another topic or schema.
func (s *Source) hasEscapedNames(t *table) bool {
	isEscaped := func(c column) bool {
		_, isStated := t.avroNaming(c.Name)
		return isStated
	}
	hasEscapedField := t.Encoding == Avro && slices.ContainsFunc(t.Definition.Columns, isEscaped)
	return t.TopicID != "" && (t.Topic != s.lossyTopicOf(t.Name) || hasEscapedField)
}
