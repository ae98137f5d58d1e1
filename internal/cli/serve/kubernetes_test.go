package serve

import (
	"context"
	"net"
	"testing"
)

func TestRunningPodIsFoundBehindAPendingOne(t *testing.T) {
	lookup := func(_ context.Context, name string) ([]string, error) {
		if name == "pod-4" {
			return []string{"10.0.0.4"}, nil
		}
		return nil, &net.DNSError{IsNotFound: true}
	}
	for first, want := range map[int]bool{3: false, 4: false, 5: true} {
		if got := areAbsentFromDNS(t.Context(), lookup, "pod-{index}", first); got != want {
			t.Errorf("the pods from %d on are absent: %v, want %v", first, got, want)
		}
	}
}
