package console

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/test/support/subject"
)

func TestConnectors(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t)
	b := openTab(t, "http://"+node.HTTP)
	client, err := kgo.NewClient(kgo.SeedBrokers(node.Address))
	must(t, err)
	defer client.Close()
	report := func(system admin.ConnectorSystem, status admin.ConnectorStatus) {
		_, err := kadm.NewClient(client).CreateTopic(t.Context(), 1, 1, nil, system.StatusTopic())
		must(t, err)
		value, err := json.Marshal(status)
		must(t, err)
		record := &kgo.Record{Topic: system.StatusTopic(), Key: []byte(status.Name), Value: value}
		must(t, client.ProduceSync(t.Context(), record).FirstErr())
	}
	report(admin.Postgres, admin.ConnectorStatus{
		Kind:             admin.ConnectorSource,
		Name:             "shop",
		State:            admin.ConnectorStopped,
		Error:            "the slot is gone",
		Time:             time.Now(),
		RetainedWALBytes: new(int64(3 << 20)),
		Tables:           []admin.ConnectorTable{{Table: "public.orders", Topic: "orders", State: "copying", Rows: 5, RowsEstimate: 9}},
	})
	report(admin.Iceberg, admin.ConnectorStatus{
		Kind:     admin.ConnectorSink,
		Name:     "lake",
		State:    admin.ConnectorStopped,
		Error:    "the catalog refuses the token",
		Database: "s3://acme/lake",
		Time:     time.Now(),
	})
	report(admin.Pipes, admin.ConnectorStatus{
		Kind:    admin.ConnectorPipe,
		Name:    "mask",
		State:   admin.ConnectorRunning,
		Time:    time.Now(),
		Outputs: []string{"masked"},
		Tables:  []admin.ConnectorTable{{Table: "masked", Topic: "orders", Lag: new(int64(7))}},
	})
	report(admin.Deliveries, admin.ConnectorStatus{Kind: admin.ConnectorDelivery, Name: "crm", State: admin.ConnectorRunning, Time: time.Now()})
	b.visitAll("", "connectors|the slot is gone")
	b.see("shop PostgreSQL source stopped – orders 0 –", "unknown 5 of about 9")
	b.see("mask pipe running 7 orders, masked", "crm delivery running")
	b.see("lake Iceberg sink stopped – s3://acme/lake", "the catalog refuses the token")
	b.inspect("connectors")
}
