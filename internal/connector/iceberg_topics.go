package connector

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
)

// IcebergTopics says which topics an Iceberg sink writes, and to which tables.
type IcebergTopics struct {
	Routes   []IcebergRoute // of the topics that are named
	Patterns []string
	// Declarations are TOPIC.FIELD=TYPE, where TOPIC may be one of the patterns.
	Declarations []string
	Namespace    string // the default in a catalog, or "" without a catalog
}

// IcebergRoute names a topic and the table that its records go to.
type IcebergRoute struct {
	Topic   string
	Table   string   // a folder of the warehouse, or NAMESPACE.TABLE in a catalog
	Columns []string // declarations, each as FIELD=TYPE
}

var icebergTableName = regexp.MustCompile(`^[\w-][\w.-]*$`)

// IsIcebergTableName excludes slashes, because maintenance deletes unknown files in a table's folder.
func IsIcebergTableName(name string) bool { return icebergTableName.MatchString(name) }

// Route returns the route of a topic. table is empty for the default. Topics contain dots, so a
// declaration belongs to the longest of the known topics and the patterns that it starts with.
func (t IcebergTopics) Route(topic, table string, known []string) IcebergRoute {
	route := IcebergRoute{Topic: topic, Table: cmp.Or(table, topic)}
	if t.Namespace != "" && table == "" {
		route.Table = strings.NewReplacer(".", "_", "-", "_").Replace(topic)
	}
	if t.Namespace != "" && !strings.Contains(route.Table, ".") {
		route.Table = t.Namespace + "." + route.Table
	}
	for _, declaration := range t.Declarations {
		if owner := t.ownerOf(declaration, known); Matches(owner, topic) {
			route.Columns = append(route.Columns, strings.TrimPrefix(declaration, owner+"."))
		}
	}
	return route
}

func (t IcebergTopics) ownerOf(declaration string, topics []string) (owner string) {
	names := slices.Concat(topics, t.Patterns)
	for _, route := range t.Routes {
		names = append(names, route.Topic)
	}
	for _, name := range names {
		if len(name) > len(owner) && strings.HasPrefix(declaration, name+".") {
			owner = name
		}
	}
	return owner
}

// UnusedBy returns the patterns that match none of the topics, and the declarations that start with no
// topic, route or pattern.
func (t IcebergTopics) UnusedBy(topics []string) (unused []string) {
	for _, pattern := range t.Patterns {
		if !slices.ContainsFunc(topics, func(topic string) bool { return Matches(pattern, topic) }) {
			unused = append(unused, pattern)
		}
	}
	for _, declaration := range t.Declarations {
		if t.ownerOf(declaration, topics) == "" {
			unused = append(unused, declaration)
		}
	}
	return unused
}
