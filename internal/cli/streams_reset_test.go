package cli

import (
	"testing"
)

// The group of app-v2 has expired, so only their names link its topics to it.
func TestResetSparesTheTopicsOfOtherApplications(t *testing.T) {
	s := newShell(t, "MOLDAU_BOOTSTRAP="+startTestBroker(t))
	const (
		plain     = "app-counts-changelog"
		generated = "app-KSTREAM-AGGREGATE-STATE-STORE-0000000003-changelog"
		committed = "app-by-word-repartition"
		unproven  = "app-word-counts-changelog"
		foreign   = "app-v2-counts-changelog"
	)
	for _, topic := range []string{"in", plain, generated, committed, unproven, foreign} {
		s.mustRun("", "topic", "create", topic)
	}
	s.mustRun("a\n", "produce", "in")
	// An application may read the changelog of another.
	s.mustRun("", "group", "seek", "app", "--to", "end", "--topic", "in,"+committed+","+foreign)

	refusal := `cannot reset.* ` + foreign + `, ` + unproven + `\b(?s:.*)--delete(?s:.*)--keep`
	s.expectOutput("streams reset app", exitFailed, refusal)
	s.expectOutput("streams reset app --force --dry-run", exitFailed, refusal)
	s.expectOutput("streams reset app-word", exitFailed, `cannot reset.* `+unproven)
	s.expectOutput("streams reset app --delete in", exitFailed, `in is not named like an internal topic`)
	s.expectOutput("topic describe "+plain, exitOK, plain)

	s.expectOutput("streams reset app --keep "+foreign+" --delete "+unproven, exitOK,
		foreign+` +0 +0 +0\nin +0 +1 +0\n\n`+
			generated+` deleted\n`+committed+` deleted\n`+plain+` deleted\n`+unproven+` deleted\n$`)
	s.expectOutput("topic describe "+foreign, exitOK, foreign)

	s.mustRun("", "group", "seek", "app-v2", "--to", "end", "--topic", "in")
	s.expectOutput("streams reset app", exitOK, foreign+` kept, because its name also fits the group app-v2`)
}
