//go:build synctests

package broker

import (
	"context"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/testkit/soak"
)

// TestFaultyHosts is like TestFaults, but its nodes are sick rather than dead: their disks hang or are
// slow, a clock is wrong by days, their proxies restart, or the other nodes cannot connect to them. No
// disk loses data.
func TestFaultyHosts(t *testing.T) {
	forEachSeed(t, soak.Seeds{Short: 1, Regular: 1, Soak: 4}, func(t *testing.T, seed uint64) {
		r := startHostRun(t, seed)
		h := r.run(func() {
			for range 8 {
				r.injectHostRound()
			}
		})
		for _, violation := range h.check() {
			t.Error(violation)
		}
		r.expectNothingSetAside()
	})
}

// hostRun is a faultRun whose nodes have clocks and proxies of their own.
type hostRun struct {
	*faultRun
	clocks  map[ident.BrokerID]*jumpingClock
	proxies map[string]*proxyFaults // by host
}

func startHostRun(t *testing.T, seed uint64) *hostRun {
	r := &hostRun{
		faultRun: newFaultRun(t, seed),
		clocks:   make(map[ident.BrokerID]*jumpingClock),
		proxies:  make(map[string]*proxyFaults),
	}
	for _, id := range r.ids() {
		n := r.node(id)
		clock := &jumpingClock{Clock: env.Real().Clock, start: time.Now()}
		r.clocks[id] = clock
		r.proxies[n.host] = &proxyFaults{}
		n.Adapt = func(e *env.Env) {
			e.Clock = clock
			e.Net = proxiedNet{e.Net, r.proxies}
			n.Disk.Now = clock.wallTime
		}
	}
	r.repair()
	r.awaitHealth()
	return r
}

// injectHostRound injects overlapping faults. Only one clock is wrong in a round.
func (r *hostRun) injectHostRound() {
	skewed := pickOne(r.rand, r.ids())
	faults := []func(ident.BrokerID){
		r.restartProxy,
		r.dropConnections,
		r.disturbNetwork,
		r.disturbNode,
		r.disturbNode,
		func(ident.BrokerID) { r.jumpClock(skewed) },
		func(ident.BrokerID) { r.jumpClock(skewed) },
	}
	if r.slowDisks {
		faults = append(faults, r.hangDisk, r.hangDisk, r.slowDownDisk)
	}
	for range 1 + r.rand.IntN(5) {
		if len(r.running()) == 0 {
			break
		}
		inject := pickOne(r.rand, faults)
		inject(pickOne(r.rand, r.running()))
		r.pause(20 * time.Second)
		if r.rand.IntN(3) == 0 {
			r.launchStopped()
		}
	}
	r.repair()
	r.pause(20 * time.Second)
	if r.clocks[skewed].skew.Swap(0) != 0 {
		r.logf("node %d: correct the clock", skewed)
		r.awaitHealth()
		<-time.After(10 * time.Second) // until no node remembers a reading of the wrong clock
	}
}

// randomDuration returns a time between limit/32 and limit.
func (r *faultRun) randomDuration(limit time.Duration) time.Duration {
	limit >>= r.rand.IntN(5)
	return limit/2 + time.Duration(r.rand.Int64N(int64(limit/2)))
}

func (r *hostRun) jumpClock(id ident.BrokerID) {
	days := pickOne(r.rand, []int{-400, -8, -2, 2, 8, 8, 400})
	r.logf("node %d: the clock is wrong by %d days", id, days)
	r.clocks[id].skew.Store(int64(days) * int64(24*time.Hour))
}

func (r *hostRun) hangDisk(id ident.BrokerID) {
	hang := &diskDelay{dir: pickOne(r.rand, append([]string{"/data"}, r.logDirs...))}
	hang.perCall = r.randomDuration(40 * time.Second)
	hang.end = time.Now().Add(hang.perCall)
	r.logf("node %d: %s hangs for %v", id, hang.dir, hang.perCall)
	r.disks[id].delay.Store(hang)
}

func (r *hostRun) slowDownDisk(id ident.BrokerID) {
	slow := &diskDelay{dir: "/data", perCall: r.randomDuration(2 * time.Second)}
	slow.end = time.Now().Add(r.randomDuration(40 * time.Second))
	r.logf("node %d: each disk call takes %v for %v", id, slow.perCall, time.Until(slow.end))
	r.disks[id].delay.Store(slow)
}

// diskDelay makes each call below a directory wait for perCall, but not beyond end.
type diskDelay struct {
	dir     string
	perCall time.Duration
	end     time.Time
}

func (d *diskDelay) wait(name string) {
	if strings.HasPrefix(name, d.dir) && time.Now().Before(d.end) {
		<-time.After(min(d.perCall, time.Until(d.end)))
	}
}

func (r *hostRun) restartProxy(id ident.BrokerID) {
	d := r.randomDuration(4 * time.Second)
	r.logf("node %d: the proxy is down for %v", id, d)
	r.proxies[r.node(id).host].refusesUntil.Store(time.Now().Add(d).UnixNano())
	r.resetPeers(id)
}

// dropConnections makes a node unreachable for the other nodes. It can still connect to them.
func (r *hostRun) dropConnections(id ident.BrokerID) {
	d := r.randomDuration(40 * time.Second)
	r.logf("node %d: no node can connect to it for %v", id, d)
	r.proxies[r.node(id).host].dropsUntil.Store(time.Now().Add(d).UnixNano())
	r.resetPeers(id)
}

func (r *hostRun) resetPeers(id ident.BrokerID) {
	for _, other := range r.nodes {
		r.net.Reset(other.host, r.node(id).host)
	}
}

// proxyFaults is the state of the proxy through which the other nodes connect to a node. The times are
// Unix nanoseconds.
type proxyFaults struct {
	refusesUntil atomic.Int64
	dropsUntil   atomic.Int64
}

// proxiedNet is the network of a node. Its connections suffer the faults of their destination's proxy.
type proxiedNet struct {
	env.Net
	proxies map[string]*proxyFaults
}

func (n proxiedNet) Dial(ctx context.Context, address string) (net.Conn, error) {
	host, _, _ := net.SplitHostPort(address)
	proxy := n.proxies[host]
	if proxy == nil {
		return n.Net.Dial(ctx, address)
	}
	if dropped := time.Until(time.Unix(0, proxy.dropsUntil.Load())); dropped > 0 {
		if err := env.Sleep(ctx, env.Real().Clock, dropped); err != nil {
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
		}
	}
	if time.Now().UnixNano() < proxy.refusesUntil.Load() {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
	}
	return n.Net.Dial(ctx, address)
}

// jumpingClock is a clock whose wall time can be set. As on a real machine, that affects neither
// timers nor the difference between two of its readings.
type jumpingClock struct {
	env.Clock
	start time.Time
	skew  atomic.Int64 // nanoseconds
}

func (c *jumpingClock) wallTime() time.Time { return time.Now().Add(time.Duration(c.skew.Load())) }

// Now adds a monotonic reading to the wall time. Package time has no function for that, and omits the
// reading under synctest. TestFaultClockJumps checks the layout that this method assumes.
func (c *jumpingClock) Now() time.Time {
	const hasMonotonic, nanosecondBits = 1 << 63, 30
	now := c.wallTime()
	seconds := now.Unix() - time.Date(1885, time.January, 1, 0, 0, 0, 0, time.UTC).Unix()
	fields := (*struct {
		wall      uint64
		monotonic time.Duration
	})(unsafe.Pointer(&now))
	fields.wall = hasMonotonic | uint64(seconds)<<nanosecondBits | uint64(now.Nanosecond())
	fields.monotonic = time.Since(c.start)
	return now
}

func TestFaultClockJumps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clock := &jumpingClock{start: time.Now()}
		before := clock.Now()
		<-time.After(1500 * time.Millisecond)
		clock.skew.Store(int64(-time.Hour))
		after := clock.Now()
		if elapsed := after.Sub(before); elapsed != 1500*time.Millisecond {
			t.Errorf("%v have passed", elapsed)
		}
		if want := time.Now().Add(-time.Hour); after.UnixNano() != want.UnixNano() {
			t.Errorf("the clock shows %v, want %v", after, want)
		}
	})
}
