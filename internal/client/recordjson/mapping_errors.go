package recordjson

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/itchyny/gojq"

	"github.com/moldau/moldau/internal/kit/jsonvalue"
)

// The errors of a mapping reach logs and the status, whose readers may not read the records. They therefore
// name types and fields, and never data.

// plainError is an error of a function that Moldau adds to jq. It has no data.
type plainError string

func (e plainError) Error() string { return string(e) }

// The messages of gojq begin with fixed words, and then show operands as in: number (4111).
var (
	jqProblem = regexp.MustCompile(`^(expected an? (array|object|string|number)( for [a-z ]+)? but got|` +
		`cannot (iterate over|add|subtract|multiply|divide|modulo|negate)|invalid path( on iterating)? against|` +
		`invalid regular expression|unsupported regular expression flag|array index (too large|should not be negative))`)
	jqFunction = regexp.MustCompile(`^(\w+)(\(.*\))? cannot be applied to`)
	jqOperand  = regexp.MustCompile(`(?:: | and |divide |modulo )(null|boolean|number|string|array|object)(?: \(|$| and )`)
)

// explain returns an error of gojq without its data.
func (m *Mapping) explain(err error) error {
	raised, isRaised := errors.AsType[gojq.ValueError](err)
	if isRaised {
		if own, isOwn := raised.Value().(error); isOwn { // see halt
			return own
		}
		if text, _ := raised.Value().(string); slices.Contains(m.errorTexts, text) {
			return errors.New(text)
		}
		return errors.New("it has raised an error, whose text is shown only if it is a constant")
	}
	if own, isOwn := errors.AsType[plainError](err); isOwn {
		return own
	}
	message := err.Error()
	problem := jqProblem.FindString(message)
	if match := jqFunction.FindStringSubmatch(message); match != nil {
		problem = strings.TrimPrefix(match[1], "_") + " cannot be applied to its input"
	}
	if problem == "" {
		return errors.New("a function of jq has refused its input")
	}
	var types []string
	for _, match := range jqOperand.FindAllStringSubmatch(message, 2) {
		types = append(types, match[1])
	}
	return errors.New(strings.TrimSuffix(problem+": "+strings.Join(types, " and "), ": "))
}

// errorTextsOf returns the constants that a mapping passes to error.
func errorTextsOf(edit *gojq.Query) (texts []string) {
	visitQueries(reflect.ValueOf(edit), func(q *gojq.Query) {
		if !isCallOf(q, "error") {
			return
		}
		if t := q.Term.Func.Args[0].Term; t != nil && t.Str != nil && t.Str.Str != "" {
			texts = append(texts, t.Str.Str)
		}
	})
	return texts
}

// WithoutStrings returns an expression on one line, with "…" for each string, which may be a secret or a
// person's data. It returns "" for an invalid one.
func WithoutStrings(expression string) string {
	query, err := gojq.Parse(expression)
	if err != nil {
		return ""
	}
	visitNodes(reflect.ValueOf(query), func(s *gojq.String) {
		if s.Str != "" {
			s.Str = "…"
		}
	})
	return query.String()
}

// Normalize returns an expression without its layout and its comments. It returns "" for an invalid one.
func Normalize(expression string) string {
	query, err := gojq.Parse(expression)
	if err != nil {
		return ""
	}
	return query.String()
}

// hiddenError has the text of its cause, without data.
type hiddenError struct {
	text  string
	cause error
}

func (e hiddenError) Error() string { return e.text }
func (e hiddenError) Unwrap() error { return e.cause }

var (
	wordPattern   = regexp.MustCompile(`[\pL\pN]+`)
	quotedOrWord  = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|[\pL\pN]+`)
	longNumberish = regexp.MustCompile(`^\d\w{3}`) // a number that may have been formatted in another way
)

// hideData removes the strings and numbers of a JSON text from an error of an encoder, and keeps the names of
// its fields. The encoders also serve users who may see their own input, and some of them are libraries.
func hideData(err error, text []byte) error {
	// A message may have cut a value short, so only the start of each word counts.
	startOf := func(word string) string { return fmt.Sprintf("%.8s", word) }
	isData := map[string]bool{}
	value, _ := jsonvalue.Parse(text) // it has been decoded or made by a mapping
	visitScalars(value, func(scalar string) {
		for _, word := range wordPattern.FindAllString(scalar, -1) {
			isData[startOf(word)] = true
		}
	})
	hidden := quotedOrWord.ReplaceAllStringFunc(err.Error(), func(part string) string {
		showsData := slices.ContainsFunc(wordPattern.FindAllString(part, -1), func(word string) bool {
			return isData[startOf(word)] || longNumberish.MatchString(word)
		})
		if showsData {
			return "…"
		}
		return part
	})
	return hiddenError{hidden, err}
}

func visitScalars(value any, visit func(string)) {
	switch value := value.(type) {
	case string:
		visit(value)
	case json.Number:
		visit(string(value))
	case []any:
		for _, item := range value {
			visitScalars(item, visit)
		}
	case map[string]any:
		for _, member := range value {
			visitScalars(member, visit)
		}
	}
}
