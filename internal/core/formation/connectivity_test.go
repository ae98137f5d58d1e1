package formation

import (
	"strings"
	"testing"
)

// A loopback address is to blame only if the other node is on another machine.
func TestUnreachableLoopbackAddress(t *testing.T) {
	report := &Report{Unreachable: &AddressError{Address: "127.0.0.1:9029", Cause: "connection refused"}}
	for seed, want := range map[string]string{
		"127.0.0.1:9092": "has the port of listeners",
		"10.0.0.1:9092":  "advertises the loopback address",
	} {
		_, err := CheckConnectivity(Report{}, Result{Seed: Seed{Address: seed}, Report: report})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("seed %s: %v, want %q", seed, err, want)
		}
	}
}

// A pause of either node must not stop the one that joins.
func TestTimeoutAtLoopbackAddressIsRetried(t *testing.T) {
	report := &Report{
		Unreachable: &AddressError{Address: "127.0.0.1:9093", Cause: "context deadline exceeded", TimedOut: true},
	}
	wait, err := CheckConnectivity(Report{}, Result{Seed: Seed{Address: "127.0.0.1:9092"}, Report: report})
	if wait == "" || err != nil {
		t.Errorf("got the reason to wait %q and the error %v", wait, err)
	}
}
