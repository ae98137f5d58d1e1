package cli

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/testkit/cluster"
)

// A listing reads many things in one request, or several at once. One round trip for each thing would
// add at least 48 here.
func TestListingsDoNotTakeARoundTripForEachThing(t *testing.T) {
	const few, many = 2, 50
	const addedMax = 40
	s, link := newDistantShell(t)
	commands := []string{
		"topic list", "topic describe -r t.*", "consume wide%d --from -1 --until end",
		"group list", "group describe wide%d", "user list", "streams list",
		"schema list", "export", "apply -f - --check",
	}
	counts := map[string][]int{}
	for _, size := range []int{few, many} {
		manifest := s.fillCluster(size)
		for _, command := range commands {
			line := strings.Replace(command, "%d", fmt.Sprint(size), 1)
			counts[command] = append(counts[command], link.countRoundTrips(func() {
				s.mustRun(manifest, strings.Fields(line)...)
			}))
		}
	}
	for _, command := range commands {
		small, large := counts[command][0], counts[command][1]
		t.Logf("%-40s %3d round trips for %d things, %3d for %d", command, small, few, large, many)
		// Comparing takes about twenty requests for a topic, a queue, a user and a schema.
		limit := addedMax
		if strings.HasPrefix(command, "apply") {
			limit *= 6
		}
		if large-small > limit {
			t.Errorf("moldau %s takes %d round trips instead of %d", command, large, small)
		}
	}
}

// fillCluster creates that many topics, queues, users and schemas, and a group that lags in a topic with that
// many partitions. It returns the file that declares the former.
func (s shell) fillCluster(size int) (manifest string) {
	for _, section := range [][2]string{
		{"topics", `{name: t%d, partitions: 1}`},
		{"queues", `{name: q%d, partitions: 1}`},
		{"users", `{name: u%d, password: {env: SHOP_PASSWORD}}`},
		{"schemas", `{subject: s%d, type: avro, schema: '"string"'}`},
	} {
		manifest += section[0] + ":\n"
		for i := range size {
			manifest += "  - " + fmt.Sprintf(section[1], i) + "\n"
		}
	}
	s.mustRun(manifest, "apply", "-f", "-")
	wide := fmt.Sprint("wide", size)
	s.mustRun("", "topic", "create", wide, "-p", fmt.Sprint(size))
	var records strings.Builder
	for i := range 2 * size {
		fmt.Fprintf(&records, `{"value":"x","partition":%d}`+"\n", i%size)
	}
	s.mustRun(records.String(), "produce", wide, "--json")
	s.mustRun("", "group", "seek", wide, "--topic", wide, "--to", "start")
	return manifest
}

func TestUnreadKeysFailAKeyedWrite(t *testing.T) {
	s, link := newDistantShell(t)
	s.mustRun("", "topic", "create", "users", "-p", "4")
	s.mustRun("a:1\nb:2\nc:3\nd:4\ne:5\n", "produce", "users", "-K:", "--partitioner", "crc32")
	link.ignored.Store(int32(kmsg.Fetch))
	r := s.run("a:\n", "produce", "users", "-K:", "--tombstone", "--timeout", "1s")
	if r.code != exitFailed || !strings.Contains(r.stderr, "--partitioner") {
		t.Errorf("got %+v, want an error that names --partitioner", r)
	}
	s.mustRun("without a key\n", "produce", "users")
	s.mustRun("a:\n", "produce", "users", "-K:", "--tombstone", "--partitioner", "crc32")
	link.ignored.Store(noRequest)
	s.expectOutput("consume users --until end -f %k,", exitOK, `^([a-e]?,){7}$`)
}

func TestMissingLagsAreReported(t *testing.T) {
	s, link := newDistantShell(t)
	s.fillCluster(1)
	link.ignored.Store(int32(kmsg.ListOffsets))
	s.expectOutput("group list", exitOK, `(?s)wide1 .* unknown\n.*warning: some lags are missing.*--timeout`)
}

// The responses take longer than the interval at which the command looks for gaps at the ends of partitions.
func TestConsumeUntilTransfersRecordsOnce(t *testing.T) {
	s, link := newDistantShell(t)
	const size = 6 << 20
	s.mustRun("", "topic", "create", "orders", "-p", "6")
	var records strings.Builder
	for i := range size / 1024 {
		fmt.Fprintf(&records, "%04d:%s\n", i, strings.Repeat("x", 1018))
	}
	s.mustRun(records.String(), "produce", "orders", "-K:", "--max-message-bytes", "65536")
	link.bytesPerSecond.Store(3 << 19)
	link.received.Store(0)
	s.mustRun("", "consume", "orders", "--until", "end")
	if received := link.received.Load(); received > size*3/2 {
		t.Errorf("%d bytes were transferred for records of %d", received, size)
	}
}

// newDistantShell starts a broker that commands reach only through a link.
func newDistantShell(t *testing.T) (shell, *link) {
	if testing.Short() {
		t.Skip("starts a broker")
	}
	t.Parallel()
	l := &link{t: t}
	l.ignored.Store(noRequest)
	kafka, registry := l.listen(), l.listen()
	info := cluster.StartBroker(t, cluster.BrokerOptions(t, t.TempDir(),
		"advertised.listeners=PLAINTEXT://"+kafka.Addr().String(),
		"moldau.schema.registry.listener=127.0.0.1:0")).Info()
	go l.serve(kafka, info.Bootstrap, l.copyKafkaRequests)
	go l.serve(registry, strings.TrimPrefix(info.Registry, "http://"), func(to io.Writer, from io.Reader) {
		_, _ = io.Copy(to, from) // ends with the connection
	})
	return newShell(t, "MOLDAU_BOOTSTRAP="+kafka.Addr().String(), "MOLDAU_REGISTRY=http://"+registry.Addr().String(),
		"SHOP_PASSWORD=hunter2"), l
}

const noRequest = -1

// link is a TCP proxy that counts round trips. It gives each request a number that is one more than the
// highest one whose response the client has got. The count thus does not depend on the machine's speed.
type link struct {
	t              *testing.T
	ignored        atomic.Int32 // the API key of the requests that get no response
	bytesPerSecond atomic.Int64 // of responses; 0 for no limit
	received       atomic.Int64 // bytes of responses
	isCounting     atomic.Bool

	mu struct {
		sync.Mutex
		answered int // the highest number of a request whose response has been passed on
	}
}

func (l *link) countRoundTrips(run func()) int {
	before := l.noteAnswer(0)
	l.isCounting.Store(true)
	defer l.isCounting.Store(false)
	run()
	return l.noteAnswer(0) - before
}

// noteAnswer returns the highest number so far.
func (l *link) noteAnswer(number int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.answered = max(l.mu.answered, number)
	return l.mu.answered
}

func (l *link) listen() net.Listener {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { _ = listener.Close() })
	return listener
}

// serve runs until the listener is closed. The goroutines of a connection end with it.
func (l *link) serve(listener net.Listener, target string, copyRequests func(io.Writer, io.Reader)) {
	for {
		client, err := listener.Accept()
		if err != nil {
			return
		}
		server, err := net.Dial("tcp", target)
		if err != nil {
			_ = client.Close()
			continue
		}
		c := &linkConn{link: l, Conn: server}
		go func() {
			defer server.Close()
			copyRequests(c, client)
		}()
		go func() {
			defer client.Close()
			c.copyResponses(client)
		}()
	}
}

func (l *link) copyKafkaRequests(to io.Writer, from io.Reader) {
	for {
		size := make([]byte, 4)
		if _, err := io.ReadFull(from, size); err != nil {
			return
		}
		request := make([]byte, binary.BigEndian.Uint32(size))
		if _, err := io.ReadFull(from, request); err != nil {
			return
		}
		if int32(binary.BigEndian.Uint16(request)) == l.ignored.Load() {
			continue
		}
		if _, err := to.Write(append(size, request...)); err != nil {
			return
		}
	}
}

// linkConn is a connection to the server.
type linkConn struct {
	net.Conn
	link   *link
	latest atomic.Pointer[sentRequest]
}

type sentRequest struct {
	number int
	time   time.Time
}

func (c *linkConn) Write(request []byte) (int, error) {
	c.latest.Store(&sentRequest{number: c.link.noteAnswer(0) + 1, time: time.Now()})
	return c.Conn.Write(request)
}

func (c *linkConn) copyResponses(client io.Writer) {
	// Without a delay, a response would arrive before the client has sent the requests that do not wait for it.
	const roundTrip = 15 * time.Millisecond
	buffer := make([]byte, 64<<10)
	for {
		n, err := c.Read(buffer)
		if err != nil {
			return
		}
		if rate := c.link.bytesPerSecond.Load(); rate > 0 {
			<-time.After(time.Duration(n) * time.Second / time.Duration(rate))
		}
		if c.link.isCounting.Load() {
			<-time.After(time.Until(c.latest.Load().time.Add(roundTrip)))
		}
		c.link.noteAnswer(c.latest.Load().number)
		c.link.received.Add(int64(n))
		if _, err := client.Write(buffer[:n]); err != nil {
			return
		}
	}
}
