// Package must provides assertions. A violated invariant is a bug, so they panic with a description
// of it.
package must

import "fmt"

// True panics with the formatted reason unless ok.
func True(ok bool, format string, args ...any) {
	if !ok {
		panic("broken invariant: " + fmt.Sprintf(format, args...))
	}
}

// NoError panics if err is not nil. Use it for calls that cannot fail with the given arguments.
func NoError(err error, format string, args ...any) {
	if err != nil {
		panic("broken invariant: " + fmt.Sprintf(format, args...) + ": " + err.Error())
	}
}
