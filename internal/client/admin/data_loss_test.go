package admin

import "testing"

func TestLosesData(t *testing.T) {
	for change, want := range map[[3]string]bool{
		{"retention.ms", "-1", "9999999999999"}:             true,
		{"retention.ms", "1000", "999"}:                     true,
		{"retention.ms", "1000", "-1"}:                      false,
		{"retention.bytes", "-5", "0"}:                      true,
		{"cleanup.policy", "delete", "compact"}:             true,
		{"cleanup.policy", "compact", "compact,delete"}:     true,
		{"cleanup.policy", "compact,delete", "compact"}:     false,
		{"cleanup.policy", "compact,delete", ""}:            false,
		{"remote.storage.enable", "true", "false"}:          true,
		{"unclean.leader.election.enable", "false", "true"}: true,
		{"unclean.leader.election.enable", "false", "TRUE"}: true,
		{"retention.ms", "1000", " 999"}:                    true,
		{"segment.ms", "1000", "1"}:                         false,
	} {
		if got := LosesData(change[0], change[1], &change[2]); got != want {
			t.Errorf("%q: got %t", change, got)
		}
	}
}
