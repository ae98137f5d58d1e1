package interfaces

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/moldau/moldau/bench/subject"
)

// This file runs examples/pipeline on a new broker and new databases.

var (
	oneProcess = []string{`moldau run shop.yaml --address $ADDRESS --metrics-address 127.0.0.1:0`}
	// separateProcesses repeats the workers of the example's file.
	separateProcesses = []string{
		`moldau pg source shop --dsn-env SHOP_DSN --tables orders,customers --partitions 3`,
		`moldau hook stripe --to stripe --verify stripe --secret-env STRIPE_SECRET --key .value.id --address $ADDRESS`,
		`moldau pipe customers --topics shop.public.customers --to customers --secret-env salt=SALT ` +
			`--map '.value |= {id, country, email: (.email | hmac($salt))}'`,
		`moldau pipe orders --topics shop.public.orders --mode table --destinations orders.eu,orders.world ` +
			`--to 'if .value.country == "DE" then "orders.eu" else "orders.world" end' ` +
			`--map '.value |= {id, customer_id, total, version, placed}'`,
		`moldau pipe payments --topics stripe --to payments --filter '.value.type == "charge.succeeded"' ` +
			`--map '.value |= {id, order_id: .data.object.metadata.order, cents: .data.object.amount}' ` +
			`--rejects stripe.rejected`,
		`moldau queue work partner --post "$ENDPOINT/$OUT?id=\(.key.id)" --method PUT --rate 100000/s ` +
			`--header-env Authorization=PARTNER_TOKEN`,
		`moldau pg sink warehouse --dsn-env WAREHOUSE_DSN ` +
			`--topics customers,payments,orders.eu=orders_eu,orders.world=orders_world`,
	}
)

const (
	createShop = `psql $DSN -qc "CREATE DATABASE shop" -c "CREATE DATABASE warehouse"
		psql $SHOP_DSN -qf $EXAMPLE/shop.sql; psql $WAREHOUSE_DSN -qf $EXAMPLE/warehouse.sql
		sed "s,https://partner.example/orders/,$ENDPOINT/$OUT?id=,; s,100/m,100000/s," $EXAMPLE/shop.yaml >shop.yaml
		moldau apply -f shop.yaml >/dev/null`
	dropShop = `psql $DSN -qc "DROP DATABASE IF EXISTS shop (FORCE)" -c "DROP DATABASE IF EXISTS warehouse (FORCE)"`

	// placeOrders inserts the orders from $FIRST to $LAST, each with a customer, ten in a transaction.
	placeOrders = `psql $SHOP_DSN -qc "DO 'BEGIN FOR i IN $FIRST..$LAST LOOP
		INSERT INTO customers VALUES (i, ''DE'', i || ''@example.com'');
		INSERT INTO orders VALUES (i, i, CASE i % 2 WHEN 0 THEN ''DE'' ELSE ''BR'' END, ''Oslo'', 9.90);
		IF i % 10 = 0 THEN COMMIT; END IF; END LOOP; END'"`
	// hasOrders succeeds once the orders from 0 to $LAST have arrived everywhere.
	hasOrders = `test $(curl -sS $ENDPOINT/$OUT) = $((LAST / 2 + 1)) && test $((LAST + 1)) = $(psql $WAREHOUSE_DSN -Atc \
		'SELECT count(*) FROM orders JOIN customers USING (id) JOIN payments ON order_id = orders.id') || ! sleep 0.3`
	payment = `{"id":"evt_%d","type":"charge.succeeded","data":{"object":{"amount":990,"metadata":{"order":"%[1]d"}}}}`
)

// shop is the pipeline during one trial.
type shop struct {
	*trial
	running services
	hookURL string
}

// passOrders measures the processes while they pass orders, each with a customer and a payment.
func passOrders(commands []string) func(context.Context, *trial) (measurement, error) {
	return measureShop(commands, func(ctx context.Context, s *shop) error { return s.pass(ctx, 1, s.units) })
}

// stayIdle measures the processes for as many seconds as the trial has units.
func stayIdle(commands []string) func(context.Context, *trial) (measurement, error) {
	return measureShop(commands, func(_ context.Context, s *shop) error {
		time.Sleep(time.Duration(s.units) * time.Second)
		return nil
	})
}

// measureShop calls work once a first order has passed. Only the commands count, and not the servers.
func measureShop(
	commands []string, work func(context.Context, *shop) error,
) func(context.Context, *trial) (measurement, error) {
	return func(ctx context.Context, t *trial) (m measurement, err error) {
		s := &shop{trial: t}
		if err := s.setVariables(); err != nil {
			return m, err
		}
		dir := filepath.Join(t.dir, t.out)
		if err := os.Mkdir(dir, 0o755); err != nil {
			return m, err
		}
		if t.broker, err = subject.Start(ctx, "moldau", subject.Options{Moldau: t.Moldau}, dir); err != nil {
			return m, err
		}
		defer t.broker.Stop()
		defer s.running.stop()
		if _, err := t.shell(ctx, dropShop+"\n"+createShop); err != nil {
			return m, err
		}
		if err := s.running.start(ctx, t, commands...); err != nil {
			return m, err
		}
		if err := s.pass(ctx, 0, 0); err != nil {
			return m, err
		}
		m, err = s.running.measure(func() error { return work(ctx, s) })
		m.count = t.units
		return m, err
	}
}

func (s *shop) setVariables() error {
	root, err := subject.Root()
	if err != nil {
		return err
	}
	s.variables = []string{
		"EXAMPLE=" + filepath.Join(root, "examples", "pipeline"),
		"SHOP_DSN=" + s.peers.databaseURL("shop"),
		"WAREHOUSE_DSN=" + s.peers.databaseURL("warehouse"),
		"SHOP_PASSWORD=benchmark",
		"SALT=benchmark",
		"PARTNER_TOKEN=benchmark",
	}
	s.hookURL, err = s.chooseHookURL()
	return err
}

// pass places orders, and waits until they have arrived.
func (s *shop) pass(ctx context.Context, first, last int) error {
	bounds := fmt.Sprintf("FIRST=%d LAST=%d; ", first, last)
	if _, err := s.shell(ctx, bounds+placeOrders); err != nil {
		return err
	}
	body := func(i int) []byte { return fmt.Appendf(nil, payment, first+i) }
	pay := func() error { return sendWebhooks(ctx, s.hookURL, last-first+1, body) }
	if err := s.running.await(ctx, pay); err != nil {
		return err
	}
	return s.running.await(ctx, func() error {
		_, err := s.shell(ctx, bounds+hasOrders)
		return err
	})
}
