package command

import (
	"testing"
)

func TestInvocationName(t *testing.T) {
	for executable, want := range map[string]string{
		"/tmp/go-build12/b001/exe/moldau":  "go run ./cmd/moldau",
		"/cache/go-build/0a/0a12-d/moldau": "go run ./cmd/moldau",
		"/usr/local/bin/moldau":            "bin/moldau",
		"":                                 "bin/moldau",
	} {
		if got := invocationName(executable, "bin/moldau"); got != want {
			t.Errorf("%q: %q, want %q", executable, got, want)
		}
	}
}
