package recordjson

import (
	"maps"
	"slices"

	"github.com/itchyny/gojq"
)

// A mask removes or overwrites one field. A mapping that consists of masks, as most do, is applied without
// gojq, which halves its cost.
type mask struct {
	path      []string
	isRemoval bool
	value     any
}

// compileMasks returns nil unless q is a pipeline of del(PATH, ...) and PATH = LITERAL.
func compileMasks(q *gojq.Query) []mask {
	switch {
	case len(q.FuncDefs)+len(q.Patterns) > 0:
	case q.Op == gojq.OpPipe:
		return both(compileMasks(q.Left), compileMasks(q.Right))
	case q.Op == gojq.OpAssign:
		path, literal := namesOf(q.Left.Term), compileDirect(q.Right)
		if path != nil && literal != nil && isConstant(q.Right) {
			return []mask{{path: path, value: literal(nil, new(error))}}
		}
	case q.Term != nil && q.Term.Func != nil && len(q.Term.SuffixList) == 0:
		if f := q.Term.Func; f.Name == "del" && len(f.Args) == 1 {
			return compileRemovals(f.Args[0])
		}
	}
	return nil
}

func compileRemovals(q *gojq.Query) []mask {
	if q.Op == gojq.OpComma {
		return both(compileRemovals(q.Left), compileRemovals(q.Right))
	}
	if path := namesOf(q.Term); path != nil {
		return []mask{{path: path, isRemoval: true}}
	}
	return nil
}

func both(first, second []mask) []mask {
	if first == nil || second == nil {
		return nil
	}
	return slices.Concat(first, second)
}

// applyMasks returns a changed copy of the input. It returns nil if a path leads through anything but
// objects, or a field to remove is missing, so that the compiled mapping decides what that means.
func applyMasks(masks []mask, input map[string]any) map[string]any {
	output := input
	for _, m := range masks {
		if !m.fits(input) || !m.fits(output) { // del looks up all its paths before it removes one
			return nil
		}
		output = m.apply(output, m.path)
	}
	return output
}

func (m *mask) fits(object map[string]any) bool {
	for _, name := range m.path[:len(m.path)-1] {
		object, _ = object[name].(map[string]any)
	}
	_, isPresent := object[m.path[len(m.path)-1]]
	return isPresent || (object != nil && !m.isRemoval)
}

func (m *mask) apply(object map[string]any, path []string) map[string]any {
	object = maps.Clone(object)
	switch name := path[0]; {
	case len(path) > 1:
		object[name] = m.apply(object[name].(map[string]any), path[1:])
	case m.isRemoval:
		delete(object, name)
	default:
		object[name] = m.value
	}
	return object
}
