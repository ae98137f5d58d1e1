package recordjson

import (
	"context"
	"strings"
)

// Filter selects records by an expression and by a text. It is safe for concurrent use.
type Filter struct {
	expression *Expression // may be nil
	search     *search     // may be nil
}

// NewFilter returns a filter that passes the records for which the expression is true and that
// contain the text. Either may be empty. The expression is in a subset of jq, such as .value.total
// > 100. The text is sought in the key, the value and the headers, ignoring case.
func NewFilter(expression, text string) (*Filter, error) {
	f := &Filter{}
	if text != "" {
		f.search = newSearch(text)
	}
	if strings.TrimSpace(expression) == "" {
		return f, nil
	}
	var err error
	if f.expression, err = NewExpression(expression); err != nil {
		return nil, err
	}
	return f, nil
}

// IsEmpty reports whether f passes every record.
func (f *Filter) IsEmpty() bool { return f.expression == nil && f.search == nil }

// Match reports whether r, which may be skimmed, passes the filter. An expression that does not apply to
// r, such as a field of a value that is text, is false. An error means that the answer is unknown: r could
// not be decoded for lack of the registry, the expression takes too long, or ctx has ended.
// After one that wraps ErrUndecided, the caller may go on without the record, if it says so.
func (f *Filter) Match(ctx context.Context, r Record) (bool, error) {
	if f.IsEmpty() {
		return true, nil
	}
	if err := r.RegistryError(); err != nil {
		return false, err
	}
	if f.search != nil && !f.search.isIn(&r) {
		return false, nil
	}
	if f.expression == nil {
		return true, nil
	}
	in, err := newInput(&r, f.expression.wanted)
	if err != nil {
		return false, err
	}
	return f.expression.test(ctx, &r, in)
}
