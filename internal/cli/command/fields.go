package command

import (
	"errors"
	"strings"

	"github.com/spf13/pflag"
)

// The flags of a worker are also the fields of its declaration in a file. These annotations say where the two differ.
const (
	fieldAnnotation     = "moldau.field"
	takesFileAnnotation = "moldau.takes-file"
	pathAnnotation      = "moldau.path"
)

func annotate(set *pflag.FlagSet, key, value string, flags ...string) {
	for _, name := range flags {
		_ = set.SetAnnotation(name, key, []string{value}) // a test sets each field
	}
}

// MarkField gives the field of some flags another name than theirs.
func MarkField(set *pflag.FlagSet, field string, flags ...string) {
	annotate(set, fieldAnnotation, field, flags...)
}

// MarkTakesFile is for flags that take @FILE.
func MarkTakesFile(set *pflag.FlagSet, flags ...string) {
	annotate(set, takesFileAnnotation, "", flags...)
}

// MarkPath is for flags whose value is a path, although their names do not end with -file.
func MarkPath(set *pflag.FlagSet, flags ...string) { annotate(set, pathAnnotation, "", flags...) }

// CutFile returns the path in @FILE. A text such as @uri "…" begins with a format of jq instead.
func CutFile(argument string) (path string, isFile bool) {
	path, isFile = strings.CutPrefix(argument, "@")
	return path, isFile && !strings.ContainsAny(path, `"|`)
}

// TakesFile reports whether MarkTakesFile has marked f.
func TakesFile(f *pflag.Flag) bool { return f.Annotations[takesFileAnnotation] != nil }

// IsPath reports whether MarkPath has marked f.
func IsPath(f *pflag.Flag) bool { return f.Annotations[pathAnnotation] != nil }

// FieldOf returns the name of a flag in camel case. --NAME-file and --NAME-env belong to the field of --NAME.
func FieldOf(f *pflag.Flag) string {
	if names := f.Annotations[fieldAnnotation]; names != nil {
		return names[0]
	}
	words := strings.Split(strings.TrimSuffix(strings.TrimSuffix(f.Name, "-file"), "-env"), "-")
	for i, word := range words[1:] {
		words[i+1] = strings.ToUpper(word[:1]) + word[1:]
	}
	return strings.Join(words, "")
}

type flagError struct {
	error
	flag string
}

func (e flagError) Unwrap() error { return e.error }

// BlameFlag says which flag an error is about, if its text does not begin with that one.
func BlameFlag(flag string, err error) error { return flagError{err, flag} }

// BlamedFlag returns the flag of BlameFlag, or "".
func BlamedFlag(err error) string {
	blamed, _ := errors.AsType[flagError](err)
	return blamed.flag
}
