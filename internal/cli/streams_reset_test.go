package cli

import (
	"testing"

	"github.com/moldau/moldau/internal/testkit/cluster"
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
	s.expectOutput("streams reset app", exitFailed, `--delete `+foreign+` `)
}

func TestResetNeedsMoreThanOffsetsAgainstALongerID(t *testing.T) {
	s := newShell(t, "MOLDAU_BOOTSTRAP="+startTestBroker(t))
	const foreign = "app-v2-x-repartition"
	s.mustRun("", "topic", "create", "in")
	s.mustRun("", "topic", "create", foreign)
	s.mustRun("", "group", "seek", "app", "--to", "end", "--topic", "in")
	s.mustRun("", "group", "seek", "app-v2", "--to", "end", "--topic", "in")
	s.expectOutput("streams reset app", exitFailed, `--delete `+foreign) // neither group refers to it

	s.mustRun("", "group", "seek", "app-v2", "--to", "end", "--topic", foreign)
	s.expectOutput("streams reset app", exitOK, foreign+` kept, .* app-v2`)

	s.mustRun("", "group", "seek", "app", "--to", "end", "--topic", foreign)
	s.expectOutput("streams reset app", exitFailed, `--delete `+foreign) // both do

	s.mustRun("", "group", "delete", "app-v2", "--topic", foreign)
	s.expectOutput("streams reset app", exitFailed, `--delete `+foreign) // only app does
	s.expectOutput("topic describe "+foreign, exitOK, foreign)
}

func TestResetThatCannotDeleteNamesItsTopics(t *testing.T) {
	options := cluster.BrokerOptions(t, t.TempDir(), "delete.topic.enable=false")
	s := newShell(t, "MOLDAU_BOOTSTRAP="+cluster.StartBroker(t, options).Info().Bootstrap)
	for _, topic := range []string{"in", "app-a-changelog", "app-b-changelog"} {
		s.mustRun("", "topic", "create", topic)
	}
	s.mustRun("", "group", "seek", "app", "--to", "end", "--topic", "in")
	s.expectOutput("streams reset app", exitFailed, `--delete app-a-changelog,app-b-changelog\n`)
}
