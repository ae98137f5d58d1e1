package batchtest

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/moldautest"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/serde"
)

func TestAtLeastOnceUsesTransactionsForStores(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("it starts brokers")
	}
	stateless := streams.NewBuilder()
	textSource(stateless, "in").To("out")
	for name, test := range map[string]struct {
		topology        *streams.Topology
		isTransactional bool
	}{
		"no store": {topology: build(t, stateless)},
		"count":    {topology: copiedCount(t), isTransactional: true},
	} {
		t.Run(name, func(t *testing.T) {
			c := moldautest.Start(t, moldautest.Topics(1, "in", "out"))
			c.Produce(t, &kgo.Record{Topic: "in", Key: []byte("a"), Value: []byte("a")})
			log := new(sharedLog)
			app, err := streams.New(test.topology, streams.Config{
				ApplicationID: application,
				Brokers:       c.Addrs(),
				Guarantee:     streams.AtLeastOnce,
				Logger:        logtest.To(log.add),
			})
			if err != nil {
				t.Fatal(err)
			}
			if err := app.RunToEnd(t.Context()); err != nil {
				t.Fatal(err)
			}
			if got := c.Consume(t, "out", 1)[0].Attrs.IsTransactional(); got != test.isTransactional {
				t.Errorf("the output is transactional: %t, want %t", got, test.isTransactional)
			}
			if test.isTransactional {
				log.expect(t, "using transactions despite AtLeastOnce")
			}
		})
	}
}

func TestSortedInputNeedsTransactions(t *testing.T) {
	t.Parallel()
	if !build(t, sortedCopy(0)).Plan().NeedsTransactions() {
		t.Error("the stores of SortInputs would be committed without transactions")
	}
}

// An earlier version, which used no transaction, has saved the history of a row but not its latest version.
func TestUpgradeAfterAPartialCommit(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	updates := streams.Source(b, "in", serde.String, serde.Int64)
	rows := updates.ToTable(streams.Versioned(time.Hour), streams.Materialized("rows"))
	timeOfRow := func(_, row int64) string { return fmt.Sprint(timeOf(row)) }
	streams.JoinTable(streams.Source(b, "other", serde.String, serde.Int64), rows, timeOfRow).To("out")
	plan := build(t, b).Plan()
	config := textConfig()
	config.ExactlyOnce = false
	config.IdleTimeout = 0
	r := newTextRun(t, 1)
	r.start(1, plan, config)
	r.sendEach("in", rowOfA(10))
	r.sendBatches("in", 2, rowOfA(20), rowOfA(30))
	i := r.instances[0]
	i.rejects = func(topic string) bool { return topic == "app-rows-changelog" }
	i.crashAfterWrites(1)
	i.rejects = nil
	i.config.ExactlyOnce = true
	r.expectWarningAtRestart("committed without a transaction")
	r.sendEach("other", rowOfA(15), rowOfA(25), rowOfA(35))
	r.expectValues("10", "20", "30")
}

// The ACLs of an application that has run without transactions may not allow them.
func TestUpgradeWithoutPermissionForTransactions(t *testing.T) {
	t.Parallel()
	c := moldautest.Start(t, moldautest.Topics(1, "in", "out"), moldautest.Config(
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"allow.everyone.if.no.acl.found=true"))
	admin := kadm.NewClient(c.Client(t))
	acls := kadm.NewACLs().TransactionalIDs("*").ResourcePatternType(kadm.ACLPatternLiteral)
	if _, err := admin.CreateACLs(t.Context(), acls.Deny("User:ANONYMOUS").Operations(kadm.OpAll)); err != nil {
		t.Fatal(err)
	}
	poll.Until(t, "the ACLs apply", func() bool {
		found := admin.FindTxnCoordinators(t.Context(), application)
		return errors.Is(found.Error(), kerr.TransactionalIDAuthorizationFailed)
	})
	app, err := streams.New(copiedCount(t), streams.Config{
		ApplicationID: application,
		Brokers:       c.Addrs(),
		Guarantee:     streams.AtLeastOnce,
		Logger:        logtest.To(new(sharedLog).add),
	})
	if err != nil {
		t.Fatal(err)
	}
	err = app.CatchUp(t.Context())
	if !strings.Contains(fmt.Sprint(err), "TRANSACTIONAL_ID_AUTHORIZATION_FAILED") {
		t.Errorf("the error is %v", err)
	}
}
