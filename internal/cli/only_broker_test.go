package cli

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/testkit/cluster"
)

// startMisadvertisedBroker starts a broker that advertises another address than the returned one.
func startMisadvertisedBroker(t *testing.T, advertised string) string {
	options := cluster.BrokerOptions(t, t.TempDir(), "advertised.listeners=PLAINTEXT://"+advertised)
	return cluster.StartBroker(t, options).Info().Bootstrap
}

func TestOnlyBrokerIsReachedAtItsBootstrapAddress(t *testing.T) {
	other := startTestBroker(t)
	for advertised, problem := range map[string]string{deadAddress: "connection refused", other: "another cluster"} {
		address := startMisadvertisedBroker(t, advertised)
		s := newShell(t, "MOLDAU_BOOTSTRAP="+address)
		s.mustRun("hello\n", "produce", "t", "--auto-create")
		r := s.run("", "consume", "t", "--until", "end")
		hint := "advertised.listeners=LISTENER://" + address
		if r.stdout != "hello\n" || !strings.Contains(r.stderr, problem) || !strings.Contains(r.stderr, hint) {
			t.Errorf("advertised as %s: %+v", advertised, r)
		}
	}
	if r := newShell(t).run("", "topic", "describe", "t", "-b", other); r.code == exitOK {
		t.Error("the topic was created in the cluster at the advertised address")
	}
}

func TestAnotherNameOfTheOnlyBrokerIsNoMistake(t *testing.T) {
	address := startTestBroker(t)
	_, port, _ := net.SplitHostPort(address)
	s := newShell(t, "MOLDAU_BOOTSTRAP=localhost:"+port)
	// The mapping does not apply to this client, which is on loopback.
	s.mustRun("", "config", "set", "broker", "1", "moldau.mapped.listeners=PLAINTEXT://"+deadAddress)
	if r := s.run("", "cluster", "info"); !strings.Contains(r.stdout, address) || r.stderr != "" {
		t.Errorf("%+v", r)
	}
}

func TestHintTellsAdvertisedFromBootstrapAddresses(t *testing.T) {
	for seed, want := range map[string]string{deadAddress: "moldau serve", "seed:9092": "advertised.listeners"} {
		_, err := admin.Dialer{Seeds: []string{seed}}.Dial(t.Context(), "tcp", deadAddress)
		hinted, ok := errors.AsType[*admin.Error](admin.Translate(fmt.Errorf("request: %w", err)))
		if !ok || !strings.Contains(hinted.Hint, want) {
			t.Errorf("with the seed %s: %#v", seed, hinted)
		}
	}
}

func TestMappedListenersAreNotStatic(t *testing.T) {
	newShell(t).expect("serve --set moldau.mapped.listeners=PLAINTEXT://a:1", exitUsage, "set advertised.listeners")
}

func TestMisadvertisedBrokerIsNotHealthy(t *testing.T) {
	s := newShell(t, "MOLDAU_BOOTSTRAP="+startMisadvertisedBroker(t, deadAddress))
	s.expectOutput("cluster health", exitFailed, "unreachable at its advertised address")
}
