package broker

import (
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

// Without ACLs any client can name a cluster, and `moldau cluster health` prints the warning to a terminal.
func TestForeignWarningHasNoControlCharacters(t *testing.T) {
	b := &Broker{env: env.Real()}
	b.foreign.record("cluster a\x1b[2J\nb", foreignContact{warnUntil: time.Now().Add(time.Hour)})
	if got := b.foreignWarnings(); len(got) != 1 || !strings.Contains(got[0], "cluster a?[2J?b;") {
		t.Errorf("got the warnings %q", got)
	}
}
