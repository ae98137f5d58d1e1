package humanize

import (
	"os/exec"
	"strings"
	"testing"
	"unicode"
)

func TestShellReadsAWordAsItsText(t *testing.T) {
	t.Parallel()
	bash, err := exec.LookPath("bash")
	if err != nil {
		t.Skip("needs bash")
	}
	names := []string{"orders", "", "Order Details", "$(echo run)", "`echo run`", "it's", `a\'b`, "注文", "a\n\x1b[2J'; echo run #"}
	words := ShellWords(names)
	out, err := exec.CommandContext(t.Context(), bash, "-c", `printf '%s|' `+words).Output()
	if want := strings.Join(names, "|") + "|"; err != nil || string(out) != want || strings.ContainsFunc(words, unicode.IsControl) {
		t.Errorf("%s: got %q, %v", words, out, err)
	}
}

func TestNameNeverBecomesAFlag(t *testing.T) {
	t.Parallel()
	if got := ShellWords([]any{Flag("--to"), -1, "-bevil.example"}); got != "--to -1 '<-bevil.example>'" {
		t.Errorf("got %s", got)
	}
}
