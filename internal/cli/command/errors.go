package command

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/moldau/moldau/internal/client/admin"
)

// usageError reports an invalid command line. The program exits with exitUsage.
type usageError struct{ err error }

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

// Usagef returns an error for an invalid command line, with which the program exits with code 2.
func Usagef(format string, args ...any) error {
	return &usageError{fmt.Errorf(format, args...)}
}

// AsUsageError marks an error that an argument has caused. It returns nil for nil.
func AsUsageError(err error) error {
	if err == nil {
		return nil
	}
	return &usageError{err}
}

// WithLocation prefixes err with a location such as "file:line" and preserves its hint.
func WithLocation(location string, err error) error {
	// An admin.Error is a message for the user with an optional hint on how to fix the problem.
	located := &admin.Error{Message: fmt.Sprintf("%s: %v", location, err), Err: err}
	var inner *admin.Error
	if errors.As(err, &inner) {
		located.Hint = inner.Hint
	}
	return located
}

// reportError writes err to the standard error. A command that it suggests gets the connection
// flags of this invocation, such as --bootstrap-server.
func (c *CLI) reportError(err error) {
	var message strings.Builder
	printError(&message, err)
	fmt.Fprint(c.Stderr, c.AddFlagsToSuggestions(message.String()))
}

// printError writes err and its hint to w. Joined errors are printed one by one.
func printError(w io.Writer, err error) {
	if parts := JoinedErrors(err); parts != nil {
		for _, err := range parts {
			printError(w, err)
		}
		return
	}
	fmt.Fprintf(w, "moldau: %v\n", err)
	var hinted *admin.Error
	if errors.As(err, &hinted) && hinted.Hint != "" {
		fmt.Fprintf(w, "  hint: %s\n", hinted.Hint)
	}
}

// JoinedErrors returns the parts of an error from errors.Join, and nil for any other. An error from
// fmt.Errorf with several %w also has parts, but they lack its own text.
func JoinedErrors(err error) []error {
	wrapper, hasParts := err.(interface{ Unwrap() []error })
	if !hasParts {
		return nil
	}
	parts := wrapper.Unwrap()
	if joined := errors.Join(parts...); joined == nil || joined.Error() != err.Error() {
		return nil
	}
	return parts
}
