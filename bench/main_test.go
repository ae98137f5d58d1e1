package main

import (
	"io"
	"strings"
	"testing"
)

func TestEveryBenchmarkHasHelpWithAnExample(t *testing.T) {
	for _, b := range benchmarks() {
		var out strings.Builder
		code := run([]string{b.name, "--help"}, &out, io.Discard)
		if code != 0 || !strings.Contains(out.String(), "go run ./bench "+b.name) {
			t.Errorf("%s --help exits with %d and prints:\n%s", b.name, code, &out)
		}
	}
}

func TestUnknownBenchmark(t *testing.T) {
	if code := run([]string{"typo"}, io.Discard, io.Discard); code != 2 {
		t.Errorf("got the exit code %d, want 2", code)
	}
}
