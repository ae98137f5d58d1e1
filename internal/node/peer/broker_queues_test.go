package peer

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
)

// TestBrokerQueues checks that entries are batched while all senders of a broker are busy, and that
// those senders do not delay another broker.
func TestBrokerQueues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sent, unblock := make(chan []int, 100), make(chan struct{})
		qs := NewBrokerQueues(env.Real(), "test", func(to ident.BrokerID, batch []int) {
			sent <- batch
			if to == 1 {
				<-unblock
			}
		})
		for i := range sendersMax {
			qs.Add(1, i)
			<-sent
		}
		qs.Add(1, 10)
		qs.Add(1, 11)
		qs.Add(2, 20)
		synctest.Wait()
		if got := <-sent; !slices.Equal(got, []int{20}) || len(sent) > 0 || qs.Len() != 2 {
			t.Errorf("sent %v and %d more batches, and %d entries are queued", got, len(sent), qs.Len())
		}
		close(unblock)
		qs.Stop()
		if got := <-sent; !slices.Equal(got, []int{10, 11}) || qs.Add(1, 12) {
			t.Errorf("sent %v, or an entry was accepted after stop", got)
		}
	})
}

func TestBurstBeyondOneBatchGetsASecondSender(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		started, unblock := make(chan struct{}), make(chan struct{})
		e := env.Real()
		e.Go = func(_ string, sender func()) {
			go func() {
				<-started
				sender()
			}()
		}
		qs := NewBrokerQueues(e, "test", func(ident.BrokerID, []int) { <-unblock })
		for i := range batchEntriesMax + 1 {
			qs.Add(1, i)
		}
		close(started)
		synctest.Wait()
		if n := qs.Len(); n > 0 {
			t.Errorf("%d entries wait behind one slow request", n)
		}
		close(unblock)
		qs.Stop()
	})
}
