package transactions

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/test/history"
	"github.com/moldau/moldau/test/subject"
)

// TestZombies: a copier that was taken for dead goes on, and changes nothing (T4). For each moment of a transaction:
//
//  1. A is stopped there.
//  2. B takes its transactional id, and is stopped amid the records of a transaction.
//  3. A goes on, until it gives up. What the broker took of it now would become a part of B's transaction, or end that.
//  4. B goes on and commits. It is the next A.
func TestZombies(t *testing.T) {
	t.Run("version 2", func(t *testing.T) { copyAmongZombies(t, newBroker(t)) })
	t.Run("version 1", func(t *testing.T) {
		b := newBroker(t)
		b.UseTransactionsV1(t)
		copyAmongZombies(t, b)
	})
}

func copyAmongZombies(t *testing.T, b *subject.Broker) {
	h, dir := history.New(nil), t.TempDir()
	from, to := subject.CreateTopic(t, b.Address, partitions), subject.CreateTopic(t, b.Address, partitions)
	produceInput(t, h, b.Address, from)
	var zombie *copier
	for _, at := range []pausePoint{beforeRecords, amidRecords, beforeOffsets, beforeEnd, never} {
		t.Setenv(zombieAtEnv, string(at))
		paused := make(pauseNotifier, 2) // as often as a copier does
		c := &copier{t: t, out: paused}
		c.args, c.env = franzGo("classic")(t, b.Address, from, to, dir)
		c.start()
		t.Cleanup(func() {
			c.kill()
			if t.Failed() {
				t.Logf("the copier to be stopped %s has said: %s", at, c.stderr.String())
			}
		})
		paused.suspendWhenPaused(c)
		if zombie != nil {
			zombie.signal(syscall.SIGCONT)
			select {
			case <-zombie.exited:
			case <-time.After(time.Minute):
				t.Fatal("a copier that was fenced does not give up")
			}
		}
		c.signal(syscall.SIGCONT)
		if at != never {
			paused.suspendWhenPaused(c)
		}
		zombie = c
	}
	newReader(t, h, b.Address, to).readUntil(partitions*records, func() {})
	if err := errors.Join(h.RecordPositions(t.Context(), b.Address, group, from, partitions), h.RecordFinalState(t.Context(), b.Address, sourceValue, from, to)); err != nil {
		t.Fatal(err)
	}
	checkHistory(t, h, dir)
}

// pauseNotifier is the standard output of a copier, on which it says that it waits to be stopped.
type pauseNotifier chan struct{}

func (w pauseNotifier) Write(p []byte) (int, error) {
	w <- struct{}{}
	return len(p), nil
}

// suspendWhenPaused stops all of c, its heartbeats too, once it waits.
func (w pauseNotifier) suspendWhenPaused(c *copier) {
	c.t.Helper()
	select {
	case <-w:
		c.signal(syscall.SIGSTOP)
	case <-c.exited:
		c.t.Fatal("a copier that nobody has fenced has given up")
	case <-time.After(time.Minute):
		c.t.Fatal("the copier does not come to where it is to be stopped")
	}
}

// zombieAtEnv is the environment variable that tells a copier the moment at which it becomes a zombie.
const zombieAtEnv = "MOLDAU_TEST_ZOMBIE_AT"

// pausePoint is one within a transaction.
type pausePoint string

const (
	beforeRecords pausePoint = "before the records"
	amidRecords   pausePoint = "amid the records"
	beforeOffsets pausePoint = "before TxnOffsetCommit"
	beforeEnd     pausePoint = "before EndTxn"
	never         pausePoint = "never"
)

// pauser are where a copier waits for SIGCONT: amid its first transaction, and at a moment of its second.
type pauser struct {
	zombiePoint pausePoint   // "": it waits at neither
	transaction atomic.Int32 // the one under way; 0 once it has waited in it
}

func (s *pauser) shouldPause(at pausePoint) bool {
	n := s.transaction.Load()
	return s.zombiePoint != "" && (n == 1 && at == amidRecords || n == 2 && at == s.zombiePoint)
}

// maybePause waits where that is due.
func (s *pauser) maybePause(at pausePoint) {
	if !s.shouldPause(at) {
		return
	}
	s.transaction.Store(0)
	woken := make(chan os.Signal, 1)
	signal.Notify(woken, syscall.SIGCONT)
	defer signal.Stop(woken)
	fmt.Println(at)
	<-woken
}

func (s *pauser) dial(ctx context.Context, network, address string) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return pausingConn{c, s}, nil
}

// pausingConn is a connection that holds requests up when the client can no longer think better of them.
type pausingConn struct {
	net.Conn
	pauser *pauser
}

func (c pausingConn) Write(request []byte) (int, error) {
	switch kmsg.Key(binary.BigEndian.Uint16(request[4:])) { // behind its length
	case kmsg.TxnOffsetCommit:
		c.pauser.maybePause(beforeOffsets)
	case kmsg.EndTxn:
		c.pauser.maybePause(beforeEnd)
	}
	return c.Conn.Write(request)
}
