package group

import (
	"fmt"
	"regexp"
)

// Compile reads a regular expression as clients send it: RE2, and the whole of a name has to match (G-26).
func Compile(expression string) (matches func(name string) bool, err error) {
	if len(expression) > TextMax {
		return nil, fmt.Errorf("a regular expression of %d characters is longer than %d", len(expression), TextMax)
	}
	if _, err := regexp.Compile(expression); err != nil {
		return nil, err
	}
	re, err := regexp.Compile(`\A(?:` + expression + `)\z`)
	if err != nil {
		re, err = regexp.Compile(`\A(?:` + expression + `\E)\z`) // a \Q that is left open quotes all that follows
	}
	if err != nil {
		return nil, err
	}
	return re.MatchString, nil
}
