package cli

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/streams"
)

func TestStreamsDescribeNamesOtherKindsOfGroups(t *testing.T) {
	s := pipeShell(t, "orders")
	s.mustRun("", "queue", "create", "emails")
	s.mustRun("a\n", "produce", "orders")
	s.mustRun("", "consume", "orders", "--group", "billing", "--until", "end")
	s.expect("streams describe emails", exitFailed, "is a queue")
	s.expect("streams describe billing", exitFailed, "plain consumer group")
}

func TestPatternsLeaveOutTheStateOfApplications(t *testing.T) {
	s := pipeShell(t, "shop.orders", "shop.audit-changelog")
	s.mustRun("a:1\n", "produce", "shop.orders", "-K", ":")
	if err := newCountingApp(t, s, "shop.orders", streams.Config{ApplicationID: "shop"}).RunToEnd(t.Context()); err != nil {
		t.Fatal(err)
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(s.env[1][len("MOLDAU_BOOTSTRAP="):]))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	got, err := connector.MatchTopics(t.Context(), client, []string{"shop*"})
	if want := []string{"shop.audit-changelog", "shop.orders"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got the topics %v and the error %v, want %v", got, err, want)
	}
}
