package command

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strings"

	"github.com/spf13/pflag"

	"github.com/moldau/moldau/internal/config"
)

// Secret names the file or the variable that has a secret, which so stays out of the process list.
type Secret struct{ File, Variable string }

// AddFlags adds --NAME-file and --NAME-env.
func (s *Secret) AddFlags(set *pflag.FlagSet, name, content string) {
	set.StringVar(&s.File, name+"-file", "", "file with "+content)
	set.StringVar(&s.Variable, name+"-env", "", "environment variable with the same")
}

// IsSet reports whether there is a file or a variable.
func (s Secret) IsSet() bool { return s != Secret{} }

// usualVariableName has short words, unlike a key in hexadecimal or base32.
var usualVariableName = regexp.MustCompile(`^[A-Z]{1,12}(_[A-Z0-9]{1,12})*$`)

// Read returns the secret without the line break that an editor or a shell may have added. Its errors do not
// repeat a name that may be the secret itself, by mistake.
func (s Secret) Read(env Environ) (string, error) {
	text := env.Get(s.Variable)
	switch {
	case s.File != "" && s.Variable != "":
		return "", errors.New("it has both a file and a variable")
	case s.File != "":
		content, err := ReadLimited(s.File)
		if withPath, ok := errors.AsType[*fs.PathError](err); ok {
			err = withPath.Err
		}
		if err != nil {
			return "", fmt.Errorf("cannot read its file: %w", err)
		}
		text = config.DecodeByteOrderMark(content)
	case text == "" && usualVariableName.MatchString(s.Variable):
		return "", fmt.Errorf("the variable %s is not set, or empty", s.Variable)
	}
	text = strings.TrimRight(text, "\r\n")
	if text == "" {
		return "", errors.New("it is empty, or its variable is not set")
	}
	return text, nil
}
