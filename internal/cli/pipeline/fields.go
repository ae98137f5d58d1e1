package pipeline

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/apply"
)

// fields is a declaration with the flags that it sets.
type fields struct {
	*apply.Declaration
	flags *pflag.FlagSet
}

// withFields sets flags from a declaration, and then calls use. The error joins the mistakes, with their lines.
func withFields(d *apply.Declaration, flags interface{ Add(*pflag.FlagSet) }, use func() error) error {
	holder := new(cobra.Command)
	fs := fields{d, holder.Flags()}
	fs.flags.SortFlags = false
	flags.Add(fs.flags)
	command.AcceptDurationUnits(holder)
	var mistakes []error
	for _, f := range d.Fields {
		if err := fs.setField(f); err != nil {
			mistakes = append(mistakes, d.Mistake(f.Name, err))
		}
	}
	if len(mistakes) > 0 {
		return errors.Join(mistakes...)
	}
	if err := use(); err != nil {
		return errors.Join(fs.locate(err))
	}
	return nil
}

// fieldFlags are the flags of one field, by the form of its value. Each may be nil.
type fieldFlags struct{ text, file, variable *pflag.Flag }

func (fs fields) flagsOf(field string) (found fieldFlags) {
	fs.flags.VisitAll(func(f *pflag.Flag) {
		switch {
		case command.FieldOf(f) != field:
		case strings.HasSuffix(f.Name, "-file"):
			found.file = f
		case strings.HasSuffix(f.Name, "-env"):
			found.variable = f
		default:
			found.text = f
		}
	})
	return found
}

func (fs fields) names() []string {
	names := []string{"name"}
	if fs.Section == apply.RunSection {
		names[0] = "user"
	}
	fs.flags.VisitAll(func(f *pflag.Flag) { names = append(names, command.FieldOf(f)) })
	return slices.Compact(names)
}

// setField repeats no value in its errors, because that may be a secret in the wrong place.
func (fs fields) setField(f apply.Field) error {
	flags := fs.flagsOf(f.Name)
	if flags == (fieldFlags{}) {
		known := strings.Join(fs.names(), ", ")
		return fmt.Errorf("unknown field %q in %s; expected one of %s", f.Name, fs.Section, known)
	}
	for _, value := range f.Values {
		flag, text, err := fs.argumentOf(flags, value)
		if err == nil {
			err = setFlag(flag, text, f.IsList)
		}
		if err != nil {
			return fmt.Errorf("%s %w", f.Name, err)
		}
		if _, isList := flag.Value.(pflag.SliceValue); !isList && len(f.Values) > 1 {
			return fmt.Errorf("%s must be a single value", f.Name)
		}
	}
	return nil
}

// argumentOf returns the flag for a value, and its argument.
func (fs fields) argumentOf(flags fieldFlags, v apply.Value) (_ *pflag.Flag, text string, err error) {
	takesFile := flags.text != nil && command.TakesFile(flags.text)
	if path, isFile := command.CutFile(v.Text); isFile && takesFile {
		v = apply.Value{Label: v.Label, File: path}
	}
	label := ""
	if v.Label != "" {
		label = v.Label + "="
	}
	isHeader := flags.text != nil && flags.file != nil
	switch {
	case v.Variable != "" && flags.variable != nil:
		return flags.variable, label + v.Variable, nil
	case v.File != "" && flags.file != nil:
		return flags.file, label + fs.Path(v.File), nil
	case flags.text == nil:
		return nil, "", errors.New("must be {file: PATH} or {env: NAME}; a secret does not belong in this file")
	case v.File != "" && takesFile && v.Label == "":
		return flags.text, "@" + fs.Path(v.File), nil
	case v.Text != "" && isHeader && v.Label != "":
		return flags.text, v.Label + ": " + v.Text, nil
	case v.Text == "" || v.Label != "":
		return nil, "", errors.New("must be a text; put quotes around one that begins with { or has a colon")
	case command.IsPath(flags.text):
		return flags.text, fs.Path(v.Text), nil
	}
	return flags.text, v.Text, nil
}

func setFlag(flag *pflag.Flag, text string, isItem bool) (err error) {
	if list, isList := flag.Value.(pflag.SliceValue); isList && isItem {
		err = list.Append(text) // Set would split it at its commas
	} else {
		err = flag.Value.Set(text)
	}
	flag.Changed = true
	switch kind := flag.Value.Type(); {
	case kind == "bool" && !strings.EqualFold(text, "true") && !strings.EqualFold(text, "false"):
		return errors.New("must be true or false")
	case err != nil && strings.HasPrefix(kind, "int"):
		return errors.New("must be a whole number")
	case err != nil && !strings.HasPrefix(err.Error(), "must"):
		return fmt.Errorf("is invalid: %w", err)
	}
	return err
}

var flagInText = regexp.MustCompile(`--([a-z][a-z-]*[a-z])( \w+=(FILE|VARIABLE))?`)

// locate gives the error of a command the names of fields, and the line of the first that it names.
func (fs fields) locate(err error) error {
	field := ""
	if blamed := fs.flags.Lookup(command.BlamedFlag(err)); blamed != nil {
		field = command.FieldOf(blamed)
	}
	reword := func(text string) string {
		return flagInText.ReplaceAllStringFunc(text, func(match string) string {
			name, argument, _ := strings.Cut(match[len("--"):], " ")
			flag := fs.flags.Lookup(name)
			if flag == nil {
				return match
			}
			field = cmp.Or(field, command.FieldOf(flag))
			return describeField(flag, argument)
		})
	}
	reworded := &admin.Error{Message: reword(err.Error())}
	if hinted, ok := errors.AsType[*admin.Error](err); ok {
		reworded.Hint = hinted.Hint
	}
	if fs.Section != apply.RunSection {
		reworded.Message = fs.Name + ": " + reworded.Message
	}
	return fs.Mistake(field, reworded)
}

// describeField returns what the file has in the place of a flag with an argument such as salt=FILE, or none.
func describeField(flag *pflag.Flag, argument string) string {
	value := ""
	switch {
	case strings.HasSuffix(flag.Name, "-file"):
		value = "{file: PATH}"
	case strings.HasSuffix(flag.Name, "-env"):
		value = "{env: NAME}"
	default:
		return command.FieldOf(flag)
	}
	if label, _, hasLabel := strings.Cut(argument, "="); hasLabel {
		value = "{" + label + ": " + value + "}"
	}
	return command.FieldOf(flag) + ": " + value
}
