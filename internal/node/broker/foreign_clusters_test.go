package broker

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

// Without ACLs any client can name a cluster, and `moldau cluster health` prints the warning to a terminal.
func TestForeignWarningHasNoControlCharacters(t *testing.T) {
	b := &Broker{env: env.Real()}
	b.foreign.record("cluster a\x1b[2J\nb", foreignContact{warnUntil: time.Now().Add(time.Hour)}, time.Now())
	if got := b.foreignWarnings(); len(got) != 1 || !strings.Contains(got[0], "cluster a?[2J?b;") {
		t.Errorf("got the warnings %q", got)
	}
}

func TestForeignClustersMakeRoomOnceTheirWarningsEnd(t *testing.T) {
	var f foreignClusters
	begun := time.Unix(1e9, 0)
	contact := foreignContact{warnUntil: begun.Add(foreignWarningTime)}
	for i := range foreignClustersMax {
		f.record(strconv.Itoa(i), contact, begun)
	}
	if f.record("new", contact, begun) {
		t.Error("a cluster beyond the limit was recorded")
	}
	if !f.record("new", contact, contact.warnUntil) {
		t.Error("a cluster was not recorded after the warnings about all others had ended")
	}
}
