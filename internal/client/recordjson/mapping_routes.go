package recordjson

import (
	"reflect"
	"slices"
	"strings"

	"github.com/itchyny/gojq"
)

// Route is a topic that a mapping can choose. A part that it computes is written as in a string of jq, without
// the strings inside it: access-\(.value.status).
type Route string

// Prefix returns the text before the first computed part, and whether that is the whole name.
func (r Route) Prefix() (prefix string, isWhole bool) {
	prefix, _, isComputed := strings.Cut(string(r), `\(`)
	return prefix, !isComputed
}

// Routes returns the topics that the assignments to .topic can choose, sorted. Their conditions play no part.
func (m *Mapping) Routes() []Route { return m.routes }

// routesMax limits the combinations of the parts of one name.
const routesMax = 256

func findRoutes(edit *gojq.Query) (routes []Route) {
	visitQueries(reflect.ValueOf(edit), func(q *gojq.Query) {
		switch {
		case !isAssignment(q.Op) || q.Left.String() != ".topic":
		case q.Op == gojq.OpUpdateAdd:
			routes = append(routes, joinRoutes(q.Left, q.Right)...)
		default:
			routes = append(routes, routesOf(q.Right)...)
		}
	})
	return slices.Compact(slices.Sorted(slices.Values(routes)))
}

func routesOf(q *gojq.Query) []Route {
	t := q.Term
	switch {
	case q.Op == gojq.OpComma, q.Op == gojq.OpAlt:
		return append(routesOf(q.Left), routesOf(q.Right)...)
	case q.Op == gojq.OpAdd:
		return joinRoutes(q.Left, q.Right)
	case t == nil || len(t.SuffixList) > 0:
	case callsAny(q, "empty", "error"):
		return nil
	case t.Query != nil:
		return routesOf(t.Query)
	case t.If != nil && t.If.Else != nil:
		routes := append(routesOf(t.If.Then), routesOf(t.If.Else)...)
		for _, branch := range t.If.Elif {
			routes = append(routes, routesOf(branch.Then)...)
		}
		return routes
	case t.Type == gojq.TermTypeString && t.Str.Queries == nil:
		return []Route{Route(t.Str.Str)}
	case t.Type == gojq.TermTypeString:
		return joinRoutes(t.Str.Queries...)
	}
	return []Route{computedRoute(q)}
}

func computedRoute(q *gojq.Query) Route { return Route(`\(` + WithoutStrings(q.String()) + ")") }

func joinRoutes(parts ...*gojq.Query) []Route {
	joined := []Route{""}
	for _, part := range parts {
		endings := routesOf(part)
		if len(joined)*len(endings) > routesMax {
			endings = []Route{computedRoute(part)}
		}
		var longer []Route
		for _, beginning := range joined {
			for _, ending := range endings {
				longer = append(longer, beginning+ending)
			}
		}
		joined = longer
	}
	return joined
}
