package console

import (
	"testing"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/test/support/subject"
)

func TestConnectors(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t)
	b := openTab(t, "http://"+node.HTTP)
	report(t, node, admin.Postgres, admin.ConnectorStatus{
		Kind:             admin.ConnectorSource,
		Name:             "shop",
		State:            admin.ConnectorStopped,
		Error:            "the slot is gone",
		RetainedWALBytes: new(int64(3 << 20)),
		Tables:           []admin.ConnectorTable{{Table: "public.orders", Topic: "orders", State: "copying", Rows: 5, RowsEstimate: 9}},
	})
	report(t, node, admin.Iceberg, admin.ConnectorStatus{
		Kind:     admin.ConnectorSink,
		Name:     "lake",
		State:    admin.ConnectorStopped,
		Error:    "the catalog refuses the token",
		Database: "s3://acme/lake",
	})
	report(t, node, admin.Pipes, admin.ConnectorStatus{
		Kind:    admin.ConnectorPipe,
		Name:    "mask",
		State:   admin.ConnectorRunning,
		Outputs: []string{"masked"},
		Tables:  []admin.ConnectorTable{{Table: "masked", Topic: "orders", Lag: new(int64(7))}},
	})
	report(t, node, admin.Deliveries, admin.ConnectorStatus{Kind: admin.ConnectorDelivery, Name: "crm", State: admin.ConnectorRunning})
	b.visitAll("", "connectors|the slot is gone")
	b.see("shop PostgreSQL source stopped orders", "unknown 5 of about 9")
	b.see("mask moldau-pipe-mask pipe running orders, masked", "crm crm delivery running")
	b.see("lake Iceberg sink stopped s3://acme/lake", "the catalog refuses the token")
	b.inspect("connectors")
}
