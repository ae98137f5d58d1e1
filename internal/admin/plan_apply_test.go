package admin

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
)

func TestMoveIsComplete(t *testing.T) {
	m := Move{From: []int32{1, 2}, To: []int32{1, 2, 3}}
	for name, c := range map[string]struct {
		replicas, isr   []int32
		isCurrent, want bool
	}{
		"finished":                          {m.To, m.To, false, true},
		"finished, an old replica is down":  {m.To, []int32{1, 3}, false, true},
		"finished, the new replica is down": {m.To, m.From, true, true},
		"cancelled, outdated metadata":      {m.To, m.From, false, false},
		"cancelled":                         {m.From, m.From, true, false},
	} {
		if got := m.isComplete(kadm.PartitionDetail{Replicas: c.replicas, ISR: c.isr}, c.isCurrent); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
