package command

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/client/admin"
)

func TestPrintErrorPrintsHintPerJoinedError(t *testing.T) {
	var b strings.Builder
	printError(&b, errors.Join(&admin.Error{Message: "one", Hint: "this"}, errors.New("two"),
		errors.Join(&admin.Error{Message: "three"})))
	got, want := b.String(), "moldau: one\n  hint: this\nmoldau: two\nmoldau: three\n"
	if got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestErrorWithSeveralCausesKeepsItsText(t *testing.T) {
	a, b := errors.New("a"), errors.New("b")
	var got strings.Builder
	printError(&got, errors.Join(fmt.Errorf("read f: %w: %w", a, b), b))
	if want := "moldau: read f: a: b\nmoldau: b\n"; got.String() != want {
		t.Errorf("got %q, want %q", got.String(), want)
	}
}
