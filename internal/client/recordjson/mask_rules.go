package recordjson

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/itchyny/gojq"
	"github.com/twmb/franz-go/pkg/kgo"
)

// maskStep is one name, index or iteration in the path of a mask.
type maskStep struct {
	path             string // the whole one, for errors
	isOptional       bool   // the path has a question mark
	isAssigned       bool   // the path is that of =, which may add a field
	hasDefault       bool   // the change has //, so it also applies to an optional field that is missing
	followsRecursion bool   // its input is any part of the record, as after ..
}

// admits reports whether the step applies to parent, or returns the error that fails the record. args[0] is
// a name, an index, or null for all items.
func (s maskStep) admits(parent any, args []any) any {
	name, isName := args[0].(string)
	switch parent := parent.(type) {
	case nil:
		return s.isAssigned
	case string:
		if s.followsRecursion {
			return false
		}
		return halt(plainError(fmt.Sprintf("%s leads into a string; if that holds JSON, change it as in "+
			".value.address |= (fromjson | del(.street) | tojson)", s.path)))
	case map[string]any:
		if _, isPresent := parent[name]; (isName && isPresent) || args[0] == nil {
			return true
		}
		if isName && s.isOptional {
			return (s.isAssigned || s.hasDefault) && !s.followsRecursion
		}
	case []any:
		isWithin := gojq.Compare(args[0], len(parent)) < 0 && gojq.Compare(args[0], -len(parent)) >= 0
		if args[0] == nil || isWithin || (!isName && s.isAssigned) {
			return true
		}
		if !isName && len(parent) == 0 {
			return false
		}
		if isName && len(parent) > 0 && !s.followsRecursion {
			return halt(plainError(s.path + " names a field of a list; reach its items as in .value.items[].email"))
		}
	}
	if s.isOptional {
		return false
	}
	return halt(missingFieldError{path: s.path, name: name})
}

type missingFieldError struct{ path, name string }

func (e missingFieldError) Error() string {
	return fmt.Sprintf("the record lacks %s; spell it as `moldau consume --decode` shows it, "+
		"or if only some records have it, write %[1]s?", e.path)
}

// halt returns an error that neither try nor a question mark catches. Only halt_error can make one.
func halt(cause error) any {
	halted, _ := haltCode().Run(cause).Next()
	return halted
}

var haltCode = sync.OnceValue(func() *gojq.Code {
	code, _ := gojq.Compile(call("halt_error")) // it is built in
	return code
})

// jsonUse says how a mapping looks for fields. Where it tests the type of its input first, or searches at any
// depth, jq would take data that cannot be parsed for one string, and leave it as it is.
type jsonUse struct {
	isRecursive bool
	parsesText  bool // with fromjson
	namesFields bool
}

func jsonUseOf(edit *gojq.Query) jsonUse {
	return jsonUse{
		isRecursive: containsQuery(edit, func(q *gojq.Query) bool {
			isDots := q.Term != nil && q.Term.Type == gojq.TermTypeRecurse
			return isDots || callsAny(q, "recurse", "walk", "paths", "tostream")
		}),
		parsesText: containsQuery(edit, func(q *gojq.Query) bool { return callsAny(q, "fromjson") }),
	}
}

// checkParsed fails a key or value in which a mask could overlook its field.
func (m *Mapping) checkParsed(r *Record, in input) error {
	use := m.jsonUse
	if !use.isRecursive && (!use.namesFields || use.parsesText) {
		return nil
	}
	isUnparsed := func(name string, f *Field) bool {
		_, isString := in.members[name].(string)
		return isString && f.JSON == nil && m.writes.has(name)
	}
	needsJSON := use.isRecursive && (use.namesFields || r.Value.Format == Base64)
	switch {
	case isUnparsed("value", &r.Value) && (needsJSON || startsLikeJSON(r.Value.Bytes)):
		return errors.New("the mapping has failed: it changes fields, but the value is not valid JSON in UTF-8")
	case isUnparsed("key", &r.Key) && startsLikeJSON(r.Key.Bytes):
		return errors.New("the mapping has failed: it changes fields, but the key is not valid JSON in UTF-8")
	}
	return nil
}

// beforeObject has the characters that may precede the first object of a JSON text.
const beforeObject = "\ufeff[ \t\r\n"

func startsLikeJSON(b []byte) bool {
	return bytes.HasPrefix(bytes.TrimLeft(b, beforeObject), []byte("{"))
}

// runOnTombstone is run for a record that must pass although it lacks a masked header. That header may have
// another name now, so the tombstone then loses those that the mapping has left alone.
func (m *Mapping) runOnTombstone(ctx context.Context, results []Mapped, r *Record, in input) ([]Mapped, error) {
	headers, _ := in.members["headers"].(map[string]any)
	for lacksHeader := false; ; lacksHeader = true {
		all, err := m.run(ctx, results, r, in)
		missing, isMissing := errors.AsType[missingFieldError](err)
		if _, isPresent := headers[missing.name]; isMissing && headers != nil && !isPresent {
			headers[missing.name] = nil
			continue
		}
		for i := len(results); lacksHeader && i < len(all); i++ {
			all[i].Headers = withoutOriginals(all[i].Headers, r.Source.Headers)
		}
		return all, err
	}
}

func withoutOriginals(headers, originals []kgo.RecordHeader) []kgo.RecordHeader {
	return slices.DeleteFunc(slices.Clone(headers), func(h kgo.RecordHeader) bool {
		isEqual := func(original kgo.RecordHeader) bool {
			return original.Key == h.Key && bytes.Equal(original.Value, h.Value)
		}
		describesRecord := strings.HasPrefix(h.Key, sourceHeaderPrefix) || namesSchema(h)
		return !describesRecord && slices.ContainsFunc(originals, isEqual)
	})
}
