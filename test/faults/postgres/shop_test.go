package postgres

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/testkit/process"
	"github.com/moldau/moldau/test/support/long"
	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/secured"
	"github.com/moldau/moldau/test/support/subject"
)

// shop runs two copies of examples/pipeline on a secured cluster.
type shop struct {
	t         *testing.T
	nodes     []*subject.Node
	from, to  *rig
	file      string
	connect   []string // the flags for the cluster, without a login
	copies    [2]*connector
	hookURLs  [2]atomic.Pointer[string]
	isAPIDown atomic.Bool

	mu           sync.Mutex
	versions     map[int][]int // that the API has accepted, by order
	present      map[int]bool  // the orders that it has
	acknowledged []string      // webhooks
}

func readExample(t *testing.T, name string) string {
	text, err := os.ReadFile(filepath.Join("../../../examples/pipeline", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func newShop(t *testing.T, brokers int) *shop {
	certificates, err := secured.NewCertificates(t.TempDir(), time.Hour, "127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	s := &shop{t: t, versions: map[int][]int{}, present: map[int]bool{}, file: filepath.Join(t.TempDir(), "shop.yaml")}
	s.nodes = subject.StartSecuredCluster(t, brokers, certificates, append(quickBroker(), "share.coordinator.state.topic.num.partitions=1")...)
	var addresses []string
	for _, node := range s.nodes {
		addresses = append(addresses, node.Address)
	}
	s.connect = []string{"-b", strings.Join(addresses, ","), "--tls-ca", certificates.CAFile(), "--sasl-mechanism", "SCRAM-SHA-512"}
	server := peers.StartPostgres(t, "fsync=off")
	s.from, s.to = newRigOn(t, "" /* bootstrap */, server), newRigOn(t, "" /* bootstrap */, server)
	s.from.exec(readExample(t, "shop.sql"))
	// A record that is applied twice stays visible in a table without a key.
	s.to.exec(readExample(t, "warehouse.sql") + "CREATE TABLE appended (LIKE orders_eu)")
	api := httptest.NewServer(http.HandlerFunc(s.serveAPI))
	t.Cleanup(api.Close)
	example := readExample(t, "shop.yaml")
	if lines := strings.Count(example, "\n"); lines > 50 {
		t.Errorf("the example has %d lines", lines)
	}
	s.writeFile(strings.NewReplacer("https://partner.example", api.URL, "100/m", "1000/s").Replace(example) +
		"  - {name: appends, dsn: {env: WAREHOUSE_DSN}, topics: orders.eu=appended, ignoreDeletions: true}\n")
	s.start(secured.Admin, "apply", "-f", s.file).awaitExit()
	return s
}

func (s *shop) writeFile(text string) {
	if err := os.WriteFile(s.file, []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

func (s *shop) start(user string, args ...string) *connector {
	c := &connector{t: s.t}
	command := subject.NewCommand(s.t, context.Background(), append(append(args, s.connect...), "--sasl-username", user)...)
	command.Env = append(command.Environ(), "MOLDAU_SASL_PASSWORD="+user+"-secret", "SHOP_PASSWORD=shop-secret",
		"STRIPE_SECRET=whsec_hunter2", "SALT=hunter2", "PARTNER_TOKEN=hunter2",
		"SHOP_DSN="+s.from.server.URL(s.from.name), "WAREHOUSE_DSN="+s.to.server.URL(s.to.name))
	command.Stdout, command.Stderr = &c.output, &c.output
	var err error
	if c.Process, err = process.Start(command); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() {
		c.Kill()
		if secret := regexp.MustCompile(`hunter2|shop-secret|has stopped, and`).FindString(c.output.String()); secret != "" {
			s.t.Errorf("the output has %q", secret)
		}
		if s.t.Failed() {
			s.t.Logf("output of %v:\n%s", args, c.output.Tail())
		}
	})
	return c
}

func (c *connector) awaitExit() {
	c.t.Helper()
	if code := c.Wait().ExitCode(); code != 0 {
		c.t.Fatalf("got exit code %d", code)
	}
}

func (s *shop) startCopy(i int) {
	c := s.start("shop", "run", s.file, "--address", "127.0.0.1:0", "--metrics-address", "127.0.0.1:0")
	c.awaitOutput("the hook is running")
	s.copies[i] = c
	s.hookURLs[i].Store(new(regexp.MustCompile(`http://\S+/hooks/`).FindString(c.output.String()) + "stripe"))
}

func (s *shop) serveAPI(w http.ResponseWriter, r *http.Request) {
	if s.isAPIDown.Load() {
		panic(http.ErrAbortHandler)
	}
	var order struct{ ID, Version int }
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.Method == http.MethodDelete {
		order.ID, _ = strconv.Atoi(path.Base(r.URL.Path))
		delete(s.present, order.ID)
		return
	}
	if json.NewDecoder(r.Body).Decode(&order) != nil {
		panic(http.ErrAbortHandler)
	}
	s.present[order.ID] = true
	s.versions[order.ID] = append(s.versions[order.ID], order.Version)
}

// sendWebhook repeats nothing, as GitHub does.
func (s *shop) sendWebhook(id, secret string) {
	body := fmt.Sprintf(`{"id":%q,"type":"charge.succeeded","data":{"object":{"amount":1,"metadata":{"order":"1"}}}}`, id)
	mac, now := hmac.New(sha256.New, []byte(secret)), time.Now().Unix()
	fmt.Fprintf(mac, "%d.%s", now, body)
	request, _ := http.NewRequestWithContext(s.t.Context(), http.MethodPost, *s.hookURLs[rand.N(2)].Load(), strings.NewReader(body))
	request.Header.Set("Stripe-Signature", fmt.Sprintf("t=%d,v1=%x", now, mac.Sum(nil)))
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return
	}
	response.Body.Close()
	if response.StatusCode == http.StatusOK {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.acknowledged = append(s.acknowledged, id)
	}
}

// startLoad changes orders and sends webhooks, of which every other one is forged. The orders 8 and 9 move
// with each change, and are in Germany in their even versions.
func (s *shop) startLoad() (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	repeat := func(step func(n int)) {
		running.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				step(n)
				time.Sleep(40 * time.Millisecond)
			}
		})
	}
	repeat(func(n int) {
		const change = `INSERT INTO orders (id, customer_id, country, total) VALUES (%d, 1, '%s', 9.90)
			ON CONFLICT (id) DO UPDATE SET version = orders.version + 1,
			country = CASE WHEN orders.id < 8 OR orders.version %% 2 = 1 THEN 'DE' ELSE 'BR' END`
		_, _ = querySQL(s.t.Context(), s.from.server.URL(s.from.name), fmt.Sprintf(change, n%10, []string{"DE", "BR"}[n%10/8]))
	})
	repeat(func(int) {
		s.sendWebhook(fmt.Sprint("real", rand.Int64()), "whsec_hunter2")
		s.sendWebhook(fmt.Sprint("forged", rand.Int64()), "whsec_guess")
	})
	s.t.Cleanup(running.Wait)
	return func() {
		cancel()
		running.Wait()
	}
}

// awaitProgress waits until a change that has not happened yet is in the table and at the API.
func (s *shop) awaitProgress() {
	last := s.from.query("SELECT coalesce(max(version), 0) FROM orders WHERE id = 0")
	s.to.await("SELECT EXISTS (SELECT FROM appended WHERE id = 0 AND version > "+last+")", "t")
	patiently.Until(s.t, "the API gets a change", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		got := s.versions[0]
		return len(got) > 0 && s.from.query(fmt.Sprintf("SELECT %d > %s", got[len(got)-1], last)) == "t"
	})
}

// checkAPI fails unless each order has arrived with all its versions in order. A version may be repeated at once.
func (s *shop) checkAPI(mayRepeat bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id := range 10 {
		last, step := 0, 1+id/8
		for _, version := range s.versions[id] {
			if version != last+step && (version != last || !mayRepeat) {
				s.t.Fatalf("the API has got these versions of order %d: %v", id, s.versions[id])
			}
			last = version
		}
		want := s.from.query(fmt.Sprintf("SELECT version - version %% %d FROM orders WHERE id = %d", step, id))
		if fmt.Sprint(last) != want {
			return fmt.Errorf("order %d has the version %d instead of %s", id, last, want)
		}
	}
	want := s.from.query("SELECT '[' || string_agg(id::text, ' ' ORDER BY id) || ']' FROM orders WHERE country = 'DE'")
	if got := fmt.Sprint(slices.Sorted(maps.Keys(s.present))); got != want {
		return fmt.Errorf("it has the orders %s instead of %s", got, want)
	}
	return nil
}

func (s *shop) check(mayRepeat bool) {
	s.to.await("SELECT id, version FROM orders ORDER BY 1", s.from.query("SELECT id, version FROM orders ORDER BY 1"))
	s.to.await("SELECT id, count(*), count(DISTINCT version) FROM appended GROUP BY 1 ORDER BY 1",
		s.from.query("SELECT id, version / (1 + id / 8), version / (1 + id / 8) FROM orders WHERE id < 8 OR version > 1 ORDER BY 1"))
	patiently.UntilNoError(s.t, "the API has all changes", func() error { return s.checkAPI(mayRepeat) })
	s.to.await("SELECT count(*) FROM payments WHERE id IN ('"+strings.Join(s.acknowledged, "','")+"')", fmt.Sprint(len(s.acknowledged)))
	s.to.await("SELECT count(*) FROM payments WHERE id LIKE 'forged%'", "0")
	if len(s.acknowledged) == 0 {
		s.t.Error("no webhook was acknowledged")
	}
	s.acknowledged = nil
}

func TestShopWithKills(t *testing.T) {
	t.Parallel()
	brokers, rounds := 1, 0 // the takeovers after kills take minutes
	if long.IsOn() {
		brokers, rounds = 3, 1
	}
	s := newShop(t, brokers)
	s.from.exec("INSERT INTO customers VALUES (1, 'DE', 'ann@example.com')")
	s.startCopy(0)
	s.startCopy(1)
	s.to.await("SELECT length(email) FROM customers", "64")

	// A rolling change repeats nothing.
	stopLoad := s.startLoad()
	s.awaitProgress()
	text, _ := os.ReadFile(s.file)
	s.writeFile(strings.Replace(string(text), "version, placed}", "version, placed} | .headers.new = 1", 1))
	for i := range s.copies {
		s.copies[i].stop()
		s.startCopy(i)
		s.awaitProgress()
	}
	stopLoad()
	s.check(false /* mayRepeat */)

	for range rounds {
		stopLoad = s.startLoad()
		for i := range s.copies {
			s.copies[i].Kill()
			s.awaitProgress() // of the other copy
			s.startCopy(i)
		}
		node := s.nodes[rand.N(brokers)]
		node.Kill()
		s.isAPIDown.Store(true)
		s.from.server.Kill()
		s.from.server.Start(t)
		node.Restart(t)
		node.AwaitReady(t)
		last := s.from.query("SELECT max(version) FROM orders")
		s.to.await("SELECT max(version) > "+last+" FROM appended", "t")
		s.isAPIDown.Store(false)
		s.awaitProgress()
		stopLoad()
		s.check(true /* mayRepeat */)
	}
	patiently.Until(t, "all workers report that they work", func() bool {
		return s.start("shop", "run", "status", s.file).Wait().ExitCode() == 0
	})
	s.copies[0].awaitMetrics(`moldau_hook_requests_total{[^}]*"refused"} [1-9]`)
}
