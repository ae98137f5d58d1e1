package broker

import (
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
)

const withRegistry = config.RegistryListenerKey + "=:8081"

// registryAnswer holds the fields of the registry's responses that these tests use.
type registryAnswer struct {
	status  int // 0 if there was no response
	ID      int32
	GUID    string
	Schema  string
	Message string
}

// askRegistry sends a request such as "GET /subjects" to a node. login is user:password, or empty. Any
// goroutine may call it.
func (c *testCluster) askRegistry(id ident.BrokerID, login, request, body string) (a registryAnswer) {
	method, path, _ := strings.Cut(request, " ")
	r, _ := http.NewRequest(method, fmt.Sprintf("http://10.0.0.%d:8081%s", id, path), strings.NewReader(body))
	if user, password, ok := strings.Cut(login, ":"); ok {
		r.SetBasicAuth(user, password)
	}
	transport := &http.Transport{DialContext: c.dial, DisableKeepAlives: true}
	client := http.Client{Transport: transport, Timeout: time.Minute}
	resp, err := client.Do(r)
	if err != nil {
		return a
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return a
	}
	_ = json.Unmarshal(text, &a) // a list has none of the fields
	a.status = resp.StatusCode
	return a
}

func fixedSchema(size int) string { return fmt.Sprintf(`{"type":"fixed","name":"F","size":%d}`, size) }

func schemaBody(size int) string { return fmt.Sprintf(`{"schema":%q}`, fixedSchema(size)) }

// registerSchema registers fixedSchema(size) through a node.
func (c *testCluster) registerSchema(id ident.BrokerID, subject string, size int) registryAnswer {
	c.t.Helper()
	a := c.askRegistry(id, "", "POST /subjects/"+subject+"/versions", schemaBody(size))
	if a.status != http.StatusOK {
		c.t.Fatalf("register through node %d: %+v", id, a)
	}
	return a
}

// acknowledgedSchemas checks that the acknowledgements of concurrent clients agree.
type acknowledgedSchemas struct {
	sync.Mutex
	ids   map[int]int32 // by the size of the schema
	sizes map[int32]int
}

func (s *acknowledgedSchemas) add(t *testing.T, size int, id int32) {
	s.Lock()
	defer s.Unlock()
	if other, ok := s.ids[size]; ok && other != id {
		t.Errorf("schema %d has the IDs %d and %d", size, other, id)
	}
	if other, ok := s.sizes[id]; ok && other != size {
		t.Errorf("ID %d has the schemas %d and %d", id, other, size)
	}
	s.ids[size] = id
	s.sizes[id] = size
}

// Clients register the same schemas through different nodes, and read each ID at once through every node,
// while nodes are killed, lose power and are cut off.
func TestOneIDPerSchemaUnderFaults(t *testing.T) {
	if testing.Short() {
		t.Skip("restarts nodes many times")
	}
	for seed := range uint64(2) {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, 3, withRegistry, "metadata.log.max.record.bytes.between.snapshots=4000")
			c.askRegistry(1, "", "PUT /config", `{"compatibility":"NONE"}`)
			acknowledged := &acknowledgedSchemas{ids: map[int]int32{}, sizes: map[int32]int{}}
			var stop atomic.Bool
			var clients sync.WaitGroup
			start := time.Now()
			for client := range 6 {
				clients.Go(func() {
					for !stop.Load() {
						size := 1 + int(time.Since(start)/time.Second)
						c.registerAndRead(acknowledged, ident.BrokerID(1+client%3), fmt.Sprint("s", client%2), size)
						time.Sleep(700 * time.Millisecond)
					}
				})
			}
			random := rand.New(rand.NewPCG(seed, 0))
			for round := range 8 {
				time.Sleep(time.Duration(random.IntN(3000)) * time.Millisecond)
				c.disturbRegistry(round, ident.BrokerID(1+random.IntN(3)))
			}
			stop.Store(true)
			clients.Wait()
			if len(acknowledged.ids) < 15 {
				t.Errorf("only %d schemas were acknowledged", len(acknowledged.ids))
			}
			for size, id := range acknowledged.ids {
				for _, node := range c.ids() {
					a := c.askRegistry(node, "", fmt.Sprint("GET /schemas/ids/", id), "")
					if a.Schema != fixedSchema(size) {
						t.Errorf("ID %d on node %d: %+v", id, node, a)
					}
				}
			}
		})
	}
}

func (c *testCluster) registerAndRead(acknowledged *acknowledgedSchemas, via ident.BrokerID, subject string, size int) {
	registered := c.askRegistry(via, "", "POST /subjects/"+subject+"/versions", schemaBody(size))
	isUnknown := func(a registryAnswer) bool { return a.status == 0 || a.status == http.StatusServiceUnavailable }
	if isUnknown(registered) {
		return
	}
	if registered.status != http.StatusOK {
		c.t.Errorf("register through node %d: %+v", via, registered)
		return
	}
	acknowledged.add(c.t, size, registered.ID)
	for node := ident.BrokerID(1); node <= 3; node++ {
		a := c.askRegistry(node, "", fmt.Sprint("GET /schemas/ids/", registered.ID), "")
		if !isUnknown(a) && a.Schema != fixedSchema(size) {
			c.t.Errorf("ID %d on node %d: %+v", registered.ID, node, a)
		}
	}
}

func (c *testCluster) disturbRegistry(round int, victim ident.BrokerID) {
	switch round % 4 {
	case 0:
		c.kill(c.controller())
	case 1:
		c.isolate(c.controller())
	case 2:
		c.isolate(victim)
	case 3:
		for _, id := range c.ids() {
			c.powerOff(id)
		}
	}
	time.Sleep(4 * time.Second)
	c.net.Heal()
	c.start(c.ids()...)
}

// A controller that was cut off does not know at once that another has replaced it.
// Its reads must not return stale state (etcd 7331, etcd 20418).
func TestDeposedControllerDeniesNoSchema(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, withRegistry)
		old := c.controller()
		known := c.registerSchema(old, "a", 1)
		c.isolate(old)
		if a := c.askRegistry(old, "", "GET /schemas/ids/2", ""); a.status != http.StatusServiceUnavailable {
			t.Errorf("a node without a majority has answered for an ID that it does not know: %+v", a)
		}
		if a := c.askRegistry(old, "", fmt.Sprint("GET /schemas/ids/", known.ID), ""); a.status != http.StatusOK {
			t.Errorf("a known ID needs the controller: %+v", a)
		}
	})
}

// expectNewID checks that a node does not give another schema the ID of one that the cluster has lost,
// which records and clients may still have.
func (c *testCluster) expectNewID(via ident.BrokerID, lost registryAnswer) {
	c.t.Helper()
	if a := c.askRegistry(via, "", fmt.Sprint("GET /schemas/ids/", lost.ID), ""); a.status != http.StatusNotFound {
		c.t.Fatalf("the schema was not lost: %+v", a)
	}
	if a := c.registerSchema(via, "other", 2); a.ID <= lost.ID {
		c.t.Errorf("the lost schema had the ID %d, and the next one has %d", lost.ID, a.ID)
	}
}

func TestSchemaIDsAfterARecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, withRegistry)
		c.stop(1)
		lost := c.registerSchema(2, "a", 1)
		c.killAll()
		c.wipe(2)
		c.wipe(3)
		c.recoverQuorum(1)
		c.start(1)
		c.expectNewID(1, lost)
	})
}

func TestSchemaIDsAfterARollbackOfTheMetadataLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, withRegistry)
		c.stop(1)
		old := c.node(1).Disk.Crash(memfs.All, 0)
		c.start(1)
		lost := c.registerSchema(1, "a", 1)
		c.createTopic("t", 1, 1)
		c.produce("t", "a")
		c.stop(1)
		replaceMetadata(t, c.node(1).Disk, old)
		c.start(1)
		c.expectNewID(1, lost)
	})
}

// The only voter that still has the schema is down.
func TestSchemaIDsAfterARollbackOfAVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, withRegistry)
		// Node 3 will stop. If it were the controller, the lost history would skip a random number of IDs too.
		for c.controller() == 3 {
			c.stop(3)
			c.start(3)
		}
		c.registerSchema(1, "first", 3)
		var lost registryAnswer
		c.loseHistory(func() { lost = c.registerSchema(1, "a", 1) })
		c.expectNewID(2, lost)
	})
}

// The leader of the partition has not yet heard of the schema when the record arrives.
func TestSchemaIDValidation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, withRegistry)
		c.createTopic("t", 3, 1, "confluent.value.schema.validation=true")
		controller := c.controller()
		partition := int32(0)
		for c.leader("t", partition) == controller {
			partition++
		}
		client := c.client(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DisableIdempotentWrite())
		expect := func(want error, value []byte, headers ...kgo.RecordHeader) {
			t.Helper()
			r := &kgo.Record{Topic: "t", Partition: partition, Key: []byte("k"), Value: value, Headers: headers}
			if err := client.ProduceSync(c.context(), r).FirstErr(); !errors.Is(err, want) {
				t.Errorf("%x with %v: got %v, want %v", value, headers, err, want)
			}
		}
		framed := func(a registryAnswer) []byte { return binary.BigEndian.AppendUint32([]byte{0}, uint32(a.ID)) }
		header := func(a registryAnswer) kgo.RecordHeader {
			guid, _ := hex.DecodeString("01" + strings.ReplaceAll(a.GUID, "-", ""))
			return kgo.RecordHeader{Key: "__value_schema_id", Value: guid}
		}
		foreign := c.registerSchema(controller, "t-key", 1)
		expect(nil, nil)
		expect(kerr.InvalidRecord, []byte{})
		expect(kerr.InvalidRecord, []byte("text"))
		expect(kerr.InvalidRecord, framed(foreign))

		c.net.Block(c.node(controller).host, c.node(c.leader("t", partition)).host)
		own := c.registerSchema(controller, "t-value", 2)
		time.AfterFunc(200*time.Millisecond, c.net.Heal)
		expect(nil, framed(own))
		expect(nil, []byte("bare"), header(own))
		expect(kerr.InvalidRecord, framed(own), header(own), header(foreign))

		c.askRegistry(c.leader("t", partition), "", "DELETE /subjects/t-value", "")
		expect(kerr.InvalidRecord, framed(own))
	})
}

func TestRegistryLogins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, saslConfigs(withRegistry, "sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512")...)
		expect := func(login string, want int) {
			t.Helper()
			if a := c.askRegistry(1, login, "GET /subjects", ""); a.status != want {
				t.Errorf("%q: %+v, want %d", login, a, want)
			}
		}
		c.setUser("alice", "first") // only for the second mechanism
		logins := &c.broker(1).sasl.authenticators["PLAINTEXT"].Logins
		before := logins.Load()
		expect("alice:first", http.StatusOK)
		expect("alice:first", http.StatusOK)
		if n := logins.Load() - before; n != 1 {
			t.Errorf("two requests took %d logins", n)
		}
		expect("", http.StatusUnauthorized)
		expect("alice:wrong", http.StatusUnauthorized)
		expect("node:node-secret", http.StatusUnauthorized)
		c.setUser("alice", "second")
		expect("alice:first", http.StatusUnauthorized)
		expect("alice:second", http.StatusOK)
		c.setUser("alice", "")
		expect("alice:second", http.StatusUnauthorized)
	})
}

func TestRegistryUsesTheACLsOfTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startACLCluster(t, 1, withRegistry)
		register := func() int {
			return c.askRegistry(1, "alice:alice-canary", "POST /subjects/orders-value/versions", schemaBody(1)).status
		}
		denied := register()
		c.addACL(access.Allow, "alice", access.Write, access.Topic, "orders", "*")
		if allowed := register(); denied != http.StatusForbidden || allowed != http.StatusOK {
			t.Errorf("got %d without the ACL and %d with it", denied, allowed)
		}
		c.expectLogged("register schema", "no ACL allows it")
	})
}

func TestAnyUserFindsTheRegistry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startACLCluster(t, 1, withRegistry)
		describe := func(keys ...string) kmsg.DescribeConfigsResponseResource {
			req := &kmsg.DescribeConfigsRequest{Version: 1, Resources: []kmsg.DescribeConfigsRequestResource{
				{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: "1", ConfigNames: keys},
			}}
			return c.requestAs("alice", 1, req).(*kmsg.DescribeConfigsResponse).Resources[0]
		}
		if got := describe(config.RegistryListenerKey, "moldau.http.security.protocol"); len(got.Configs) != 2 {
			t.Errorf("got %+v, want the two configs", got)
		}
		for _, keys := range [][]string{nil, {}, {config.RegistryListenerKey, "log.dirs"}} {
			if got := describe(keys...); got.ErrorCode == 0 || len(got.Configs) > 0 {
				t.Errorf("%q: got %+v, want a denial", keys, got)
			}
		}
	})
}
