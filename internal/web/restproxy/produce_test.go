package restproxy

import (
	"bufio"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/cluster"
	"github.com/moldau/moldau/internal/testkit/poll"
)

const produceV3 = "POST /v3/clusters/c/topics/t/records"

func TestOpenAPIListsAllOperations(t *testing.T) {
	var document struct{ Paths map[string]map[string]any }
	must(t, json.Unmarshal([]byte(openAPI), &document))
	var documented, served []string
	for path, item := range document.Paths {
		delete(item, "parameters")
		for method := range item {
			documented = append(documented, strings.ToUpper(method)+" "+path)
		}
	}
	for path, m := range apiPaths() {
		for method := range maps.Keys(m) {
			served = append(served, method+" "+path)
		}
	}
	slices.Sort(documented)
	slices.Sort(served)
	if !slices.Equal(documented, served) {
		t.Errorf("documented: %q\nserved: %q", documented, served)
	}
}

func TestProduceKeepsEveryByte(t *testing.T) {
	c := startCluster(t, 1)
	const raw = "GET /topics/t/partitions/1/records?key_format=raw&value_format=raw&offset="
	tests := []struct{ media, record, want string }{
		{v2JSON, `{"key":"k","value":{"n": 12345678901234567890.10}}`,
			`"key":"\"k\"","value":"{\"n\":12345678901234567890.10}"`},
		{v2JSON, `{"key":"\u00e9\/","value":["\u0041\u000a",1.0E2]}`, `"key":"\"é/\"","value":"[\"A\\n\",1.0E2]"`},
		{v2JSON, `{"key":null,"value":null}`, `"key":null,"value":null`},
		{v2Binary, `{"key":"","value":"\/w=="}`, `"key":"","valueBase64":"/w=="`},
		{v2Text, `{"value":"\u00e9","timestamp":0}`, `"timestamp":0,"key":null,"value":"é"`},
		{v2Text, `{"timestamp":1.5e3,"partition":1.0}`, `"timestamp":1500,`},
		{v2Text, `{"headers":[{"key":"a","value":"eA"},{"key":"a","value":null},{"key":"","value":""}]}`,
			`"headers":[{"key":"a","value":"x"},{"key":"a","value":null},{"key":"","value":""}]`},
	}
	for i, test := range tests {
		c.as(test.media).expect(200, "POST /topics/t/partitions/1", `{"records":[`+test.record+`]}`,
			fmt.Sprintf(`{"offsets":[{"partition":1,"offset":%d,"error_code":null,"error":null}]`, i))
		c.expect(200, fmt.Sprint(raw, i), "", test.want)
	}
	c.expect(200, produceV3, `{"partition_id":1,"timestamp":"2021-02-05T19:14:42.5+01:00",
		"headers":[{"name":"h","value":"eA=="}],"key":{"type":"STRING","data":"k"},"value":{"type":"JSON","data":[1]}}`,
		`{"error_code":200,"cluster_id":"c","topic_name":"t","partition_id":1,"offset":7,`+
			`"timestamp":"2021-02-05T18:14:42.5Z","key":{"type":"STRING","size":1},"value":{"type":"JSON","size":3}}`)
	c.expect(200, raw+"7", "", `"timestamp":1612548882500,"key":"k","value":"[1]","headers":[{"key":"h","value":"x"}]`)
}

func TestBase64OfAnyLengthIsDecodedInPlace(t *testing.T) {
	for length := range 200 {
		want := make([]byte, length)
		for i := range want {
			want[i] = byte(i*37 + length)
		}
		for _, encoding := range []*base64.Encoding{base64.StdEncoding, base64.RawStdEncoding} {
			got, err := encodeBinary(fmt.Appendf(nil, "%q", encoding.EncodeToString(want)))
			if err != nil || !slices.Equal(got, want) {
				t.Fatalf("got %x, %v; want %x", got, err, want)
			}
		}
	}
}

func TestBadRequestsWriteNothing(t *testing.T) {
	c := startCluster(t, 1, "auto.create.topics.enable=false")
	second := func(record string) string { return `{"records":[{"value":"eA=="},` + record + `]}` }
	tests := []struct {
		status        int
		body, message string
	}{
		{400, second(`{"vlaue":"eA=="}`), "unknown field /records/1/vlaue"},
		{400, second(`{"key":"eA==","key":"eQ=="}`), "duplicate"},
		{422, second(`{"value":"!"}`), "records[1]: value: illegal base64"},
		{400, second(`{"value":"` + "\xff" + `"}`), "invalid UTF-8"},
		{400, second(`null`), "null"},
		{400, second(`{"partition":"0"}`), "/records/1/partition"},
		{400, second(`{"partition":0.5}`), "/records/1/partition"},
		{400, second(`{"partition":1e999999999}`), "/records/1/partition"},
		{422, second(`{"timestamp":1767225600000000}`), "milliseconds"},
		{400, second(`{"headers":[{"value":""}]}`), "key or a name"},
		{400, second(`{"value":` + strings.Repeat("[", 1<<20)), "depth"},
		{400, second(`{}`) + second(`{}`), "after top-level value"},
		{400, `{"records":[{"value":"eA=="}`, "invalid JSON"},
		{404, second(`{"partition":-1}`), "40402"},
		{404, second(`{"partition":2}`), "partitions 0 to 1"},
		{413, second(strings.Repeat("{},", 1<<20) + "{}"), "more than 10000"},
		{413, second(`{"headers":[` + strings.Repeat(`{"key":""},`, 2000) + `{"key":""}]}`), "headers"},
		{422, `{"records":[]}`, "not empty"},
	}
	for _, test := range tests {
		c.as(v2Binary).expect(test.status, "POST /topics/t", test.body, test.message)
	}
	valid := second("{}")
	c.as("text/plain").expect(415, "POST /topics/t", valid)
	c.with("Content-Encoding", "gzip").expect(415, "POST /topics/t", valid)
	c.as("application/vnd.kafka.avro.v2+json").expect(422, "POST /topics/t", valid, "42202")
	c.expect(404, "POST //topics/t", valid)
	c.expect(404, "POST /topics/missing", valid, "40401")
	c.expect(422, "POST /topics/t/partitions/0", second(`{"partition":1}`))
	c.expect(404, "POST /v3/clusters/other/topics/t/records", "{}", "is c")
	c.expect(400, produceV3, `{} {"value":`)
	c.expect(400, produceV3, `[{}]`, "without an array")
	c.expect(501, "POST /consumers/g", "{}", "consumer instances")
	c.expectValues("/topics/t/records?wait_ms=0", "")
	poll.Until(t, "all memory is free", func() bool {
		_, bytes := c.proxy.limits.usage()
		return bytes == 0
	})
}

func TestKeysGoWhereKafkaClientsPutThem(t *testing.T) {
	c := startCluster(t, 1)
	check := func(partitions int) {
		t.Helper()
		partitioner := kgo.StickyKeyPartitioner(nil).ForTopic("t")
		for _, key := range strings.Split("a b c d e f g h ", " ") {
			want := partitioner.Partition(&kgo.Record{Key: []byte(key)}, partitions)
			c.as(v2Text).expect(200, "POST /topics/t", fmt.Sprintf(`{"records":[{"key":%q}]}`, key),
				fmt.Sprintf(`"partition":%d,`, want))
		}
	}
	check(2)
	_, err := c.kadm.UpdatePartitions(t.Context(), 5, "t")
	must(t, err)
	check(5)
	_, err = c.kadm.DeleteTopic(t.Context(), "t")
	must(t, err)
	check(1) // the topic is created again
}

func TestAFailedRecordFailsItsRequestOnly(t *testing.T) {
	c := startCluster(t, 1)
	must(t, c.brokers.CreateTopics(cluster.Topic{Name: "k", Partitions: 2, Configs: []string{"cleanup.policy=compact"}}))
	c.expect(422, "POST /topics/k", `{"records":[{"key":1,"partition":0},{"value":1,"partition":1}]}`,
		`{"partition":0,"offset":0,`, `{"partition":null,"offset":null,"error_code":42206,`, "1 of 2 records failed")
	c.expect(413, "POST /topics/t", `{"records":[{"value":"`+strings.Repeat("x", 2<<20)+`"}]}`)
	c.expect(422, produceV3, `{"value":{"type":"BINARY","data":1}} {"partition_id":0}`,
		"string is required\"}\r\n{\"error_code\":200,")
	var requests sync.WaitGroup
	for i := range 20 {
		requests.Go(func() {
			key := []string{"1", "null"}[i%2]
			status, text := c.call("POST /topics/k/partitions/1", `{"records":[{"key":`+key+`}]}`)
			if status != []int{200, 422}[i%2] {
				t.Errorf("the key %s gets %d: %s", key, status, text)
			}
		})
	}
	requests.Wait()
	c.expect(200, "GET /topics/k", "", `"partition":1,"leader":1,"start_offset":0,"end_offset":10`)
}

// Each request has three batches. The first of them is written, and its response is lost.
func TestALostResponseRepeatsNoRecord(t *testing.T) {
	c := startCluster(t, 1)
	var losesResponse atomic.Bool
	c.replaceDialer(c.brokers.Addrs()[0], func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		return &lossyConn{Conn: conn, losesResponse: &losesResponse}, err
	})
	large := `{"value":"` + strings.Repeat("x", 600<<10) + `"}`
	body := `{"records":[` + large + "," + large + "," + large + `]}`
	for _, last := range []string{`"offset":2,`, `"offset":5,`} {
		losesResponse.Store(true)
		c.expect(200, "POST /topics/t/partitions/0", body, last)
		if losesResponse.Load() {
			t.Fatal("no response was lost")
		}
	}
	c.expect(200, "GET /topics/t", "", `"end_offset":6`)
}

// lossyConn fails once instead of returning the response to a large request.
type lossyConn struct {
	net.Conn
	losesResponse *atomic.Bool
	hasSentLarge  atomic.Bool
}

func (c *lossyConn) Write(b []byte) (int, error) {
	c.hasSentLarge.Store(len(b) > 100<<10)
	return c.Conn.Write(b)
}

func (c *lossyConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.hasSentLarge.Load() && c.losesResponse.Swap(false) {
		return 0, io.ErrUnexpectedEOF
	}
	return n, err
}

func TestProducerEpochsAreNotUsedTwice(t *testing.T) {
	c := startCluster(t, 1)
	producer, err := c.proxy.clients.get(t.Context(), login{})
	must(t, err)
	defer c.proxy.clients.put(producer)
	seen := map[producerEpoch]bool{}
	for range 1 << 16 {
		next, err := producer.nextProducerEpoch(t.Context())
		if err != nil || seen[next] || next.epoch < 0 {
			t.Fatalf("got %v and %v after %d epochs", next, err, len(seen))
		}
		seen[next] = true
	}
}

func TestStreamAnswersEachRecordAsItArrives(t *testing.T) {
	c := startCluster(t, 1)
	reader, writer := io.Pipe()
	defer writer.Close()
	send := func(text string) { go io.WriteString(writer, text) } //nolint:errcheck // the response tells
	send(`{"partition_id":0}`)
	resp, err := c.open(t.Context(), produceV3, reader)
	must(t, err)
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	expectLine := func(part string) {
		t.Helper()
		if !lines.Scan() || !strings.Contains(lines.Text(), part) {
			t.Fatalf("got the line %q and %v, want %s", lines.Text(), lines.Err(), part)
		}
	}
	expectLine(`"offset":0`)
	send(`{"partition_id":9} {"partition_id":0}`)
	expectLine(`40402`)
	expectLine(`"offset":1`)
	large := `{"partition_id":0,"value":{"type":"STRING","data":"` + strings.Repeat("x", 8*streamBufferBytes) + `"}}`
	send(large + large + `{"partition_id":0}`)
	expectLine(`"offset":2`)
	expectLine(`"offset":3`)
	expectLine(`"offset":4`)
	poll.Until(t, "the idle stream has freed its memory", func() bool {
		_, bytes := c.proxy.limits.usage()
		return bytes < streamBufferBytes
	})
	send(`{"value":{"type":"STRING","data":"` + strings.Repeat("x", 2*bodyBytesMax+1024))
	poll.Until(t, "the oversized record has ended the stream", func() bool { return !lines.Scan() })

	resp, err = c.open(t.Context(), produceV3, io.MultiReader(strings.NewReader(`{"partition_id":9}`)))
	must(t, err)
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusNotFound {
		t.Errorf("a single failed record of unknown length gets the status %d", resp.StatusCode)
	}
}

func TestQuotasApplyAcrossConnections(t *testing.T) {
	c := startCluster(t, 1)
	c.produce("t", 0, "x")
	_, err := c.kadm.AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: new(clientID)}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 1000}},
	}})
	must(t, err)
	body := `{"records":[{"partition":1,"value":"` + strings.Repeat("x", 200_000) + `"}]}`
	c.expect(200, "POST /topics/t", body)
	c.expect(429, "POST /topics/t", body, "quota")
	c.expectValues("/topics/t/partitions/0/records", "x")
}

// TestThreeNodes runs its checks on one cluster, which takes seconds to start.
func TestThreeNodes(t *testing.T) {
	c := startCluster(t, 3)
	checkReadAndCommitOnAnyNode(t, c)
	checkUninvolvedBrokersAreNotAsked(t, c)
	checkWorkersOnAllNodesGetEachRecordOnce(t, c)
	checkRequestsLeaveAFrozenLeader(t, c)
	checkProduceDuringAFailoverRepeatsNothing(t, c)
	checkAnUnavailablePartitionIsNotTakenForEmpty(t, c)
}

func checkProduceDuringAFailoverRepeatsNothing(t *testing.T, c *testCluster) {
	must(t, c.brokers.CreateTopics(cluster.Topic{Name: "f", Partitions: 1}))
	leader, err := c.brokers.Leader("f", 0)
	must(t, err)
	node := c.nodes[leader%3]
	var want []string
	var killing sync.WaitGroup
	defer killing.Wait()
	for i := range 60 {
		if i == 10 {
			killing.Go(func() {
				if err := c.brokers.Kill(leader); err != nil {
					t.Error(err)
				}
			})
		}
		node.as(v2Text).expect(200, "POST /topics/f", fmt.Sprintf(`{"records":[{"value":"v%d"}]}`, i))
		want = append(want, fmt.Sprint("v", i))
	}
	killing.Wait()
	must(t, c.brokers.Restart(leader))
	must(t, c.brokers.AwaitInSync())
	node.expectValues("/topics/f/records?wait_ms=30000", strings.Join(want, " "))
}
