package wire

import (
	"strings"
	"testing"
)

func TestHelloVersion(t *testing.T) {
	current := string(HelloMessage{Version: MoldauVersionMax}.AppendTo(nil))
	if !strings.Contains(current, `"reads_remote_logs":true`) {
		t.Errorf("a release of level 3 misses its flag in %s", current)
	}
	for body, want := range map[string]int16{
		`{"node_id":1}`:                          0,
		`{"node_id":1,"reads_remote_logs":true}`: 3,
		current:                                  MoldauVersionMax,
	} {
		if m, err := ParseHello([]byte(body)); err != nil || m.Version != want {
			t.Errorf("%s: got version %d and error %v, want %d", body, m.Version, err, want)
		}
	}
}
