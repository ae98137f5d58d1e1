//go:build synctests

package broker

import (
	"context"
	"net"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestMain(m *testing.M) {
	initSharedClientMutex()
	m.Run()
}

// initSharedClientMutex locks the mutex of kgo.noConsumerSession outside of any bubble.
//
// All clients of a process share that session, and lock it if they get partitions while they close.
// Under the build tag synctests, the mutex creates a channel at its first use. If that happened in
// a bubble, the next test to lock it would crash the process.
func initSharedClientMutex() {
	refuse := func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }
	client, err := kgo.NewClient(kgo.ConsumeTopics("t"), kgo.Dialer(refuse))
	if err != nil {
		panic(err)
	}
	client.Close() // leaves it with the shared session
	consumer := unexportedField(client, "consumer")
	session := unexportedField(consumer, "session").(*atomic.Value).Load()
	mutex := unexportedField(session, "listOrEpochMu").(sync.Locker)
	mutex.Lock()
	defer mutex.Unlock()
}

// unexportedField returns a pointer to a field of the struct that ptr points to.
func unexportedField(ptr any, name string) any {
	field := reflect.ValueOf(ptr).Elem().FieldByName(name)
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Interface()
}

func TestClientsOfTwoBubblesMayCloseWhileTheyGetPartitions(t *testing.T) {
	for range 2 {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, 1)
			c.createTopic("t", 1, 1)
			logger := assignmentPauser{reached: make(chan struct{}), resume: make(chan struct{})}
			client := c.client(kgo.ConsumeTopics("t"), kgo.WithLogger(logger))
			<-logger.reached
			var closing sync.WaitGroup
			closing.Go(client.Close)
			synctest.Wait()
			close(logger.resume)
			closing.Wait()
		})
	}
}

// assignmentPauser is a logger that stops a client just before it takes its first partitions.
type assignmentPauser struct{ reached, resume chan struct{} }

func (assignmentPauser) Level() kgo.LogLevel { return kgo.LogLevelInfo }

func (p assignmentPauser) Log(_ kgo.LogLevel, _ string, keyvals ...any) {
	if slices.Contains(keyvals, any("new assignments from direct consumer")) {
		close(p.reached)
		<-p.resume
	}
}
