package streams

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/kafka"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/state"
)

// Guarantee says what may become of a record when something fails.
type Guarantee int

const (
	// ExactlyOnce has each record count once, in state and in output, whatever fails.
	ExactlyOnce Guarantee = iota
	// AtLeastOnce has some records processed again after a failure.
	AtLeastOnce
)

// Config says how a topology is to be run. ApplicationID and Brokers must be there.
type Config struct {
	// ApplicationID names the application: all processes that share its work have the same. Its consumer group is named so, and the topics
	// that it makes for itself begin with it.
	ApplicationID string
	// Brokers are some of the cluster's, host:port.
	Brokers []string
	// ClientOptions has more options for connections, such as kgo.DialTLSConfig and kgo.SASL.
	ClientOptions []kgo.Opt
	// InstanceID names this process among those of the application, such as a pod of a stateful set. Started again under its name it goes on at
	// once, also after kill -9; without a name of its own it is known by what State keeps on a disk.
	InstanceID string

	// OnFailure decides what becomes of a record with which something goes wrong. Without OnFailure such a record ends the application. Several
	// workers may call it at the same time.
	OnFailure func(Failure) FailureAction
	// OnStatus is told how the process stands whenever that has changed: tasks came or went, or more of their stores is restored. One goroutine
	// calls it, so it may take its time, and hears of what happens meanwhile as one change. Run waits for it at the end.
	OnStatus func(Status)

	Guarantee Guarantee
	// State keeps what the operators remember. The default is in memory, and read again from the changelogs after a start; disk.Open
	// makes one that a start finds as it was. It is closed by whoever made it, after Run.
	State          state.Engine
	CommitInterval time.Duration // default 100 ms; it is sooner where the stores have more changes than CacheBytes allows for
	SessionTimeout time.Duration // a process that is not heard of for so long loses its tasks; default 10 s
	DrainTimeout   time.Duration // how long the last commit is tried once the context of Run has ended; default 10 s
	// RemainInGroup says that a process which ends in good order comes back soon. Its tasks wait for it as for one that was killed, instead of being
	// restored elsewhere. SessionTimeout is to be longer than a restart then.
	RemainInGroup bool
	Workers       int   // goroutines that process, and call the topology's functions, at the same time; default GOMAXPROCS
	CacheBytes    int64 // that stores may hold beside their engine, of what is committed; default 128 MiB
	// Compression is the codec of what the application writes, also to topics of its own: none, gzip, snappy, lz4 or zstd. Default none.
	Compression       string
	ReplicationFactor int16        // of the topics that the application makes for itself; default as the brokers have it (default.replication.factor)
	Logger            *slog.Logger // default slog.Default()
}

// defaultCommitInterval is how often is committed where nothing else is said.
const defaultCommitInterval = 100 * time.Millisecond

// App is a topology that is being run.
type App struct {
	topology *Topology
	config   Config
	instance atomic.Pointer[run.Instance] // nil but during Run
	paused   atomic.Bool
}

// New makes an application of a topology.
func New(t *Topology, c Config) (*App, error) {
	if c.ApplicationID == "" || len(c.Brokers) == 0 {
		return nil, errors.New("an application needs an ApplicationID and at least one of the Brokers")
	}
	if c.CommitInterval < 0 || c.SessionTimeout < 0 || c.DrainTimeout < 0 || c.Workers < 0 || c.ReplicationFactor < 0 {
		return nil, errors.New("CommitEvery, SessionTimeout, DrainTimeout, Workers and Replication may be left out, and not be negative")
	}
	if t == nil {
		return nil, errors.New("an application needs a topology, and Build has made none: its error says why")
	}
	c.Compression = cmp.Or(c.Compression, record.Uncompressed.String())
	if _, err := record.ParseCodec(c.Compression); err != nil {
		return nil, fmt.Errorf("a Config with this Compression: %w", err)
	}
	c.CommitInterval = cmp.Or(c.CommitInterval, defaultCommitInterval)
	c.SessionTimeout = cmp.Or(c.SessionTimeout, 10*time.Second)
	c.Workers = cmp.Or(c.Workers, runtime.GOMAXPROCS(0))
	if c.State == nil {
		c.State = state.NewMemory()
	}
	c.Logger = cmp.Or(c.Logger, slog.Default())
	return &App{topology: t, config: c}, nil
}

// Run does the work until ctx ends; then it drains: it finishes the records in hand and commits, within DrainTimeout, and others take over.
// A broker that is away is waited for, and the log says so. An error is one that does not pass by itself.
func (a *App) Run(ctx context.Context) error {
	c := a.config
	brokers, err := kafka.Dial(ctx, append([]kgo.Opt{kgo.SeedBrokers(c.Brokers...), kgo.ClientID(c.ApplicationID), kgo.WithLogger(newClientLog(c.Logger))}, c.ClientOptions...)...)
	if err != nil {
		return err
	}
	defer brokers.Close()
	process, previousWorkers, err := run.LoadIdentity(c.State, c.Workers, func(b []byte) { _, _ = rand.Read(b) }) // which never fails
	if err != nil {
		return err
	}
	process = cmp.Or(c.InstanceID, process)
	codec, _ := record.ParseCodec(c.Compression) // which New has checked
	instance := run.New(brokers, a.topology.Plan(), run.Config{
		Application:      c.ApplicationID,
		InstanceID:       process,
		Static:           true,
		RemainInGroup:    c.RemainInGroup,
		Workers:          c.Workers,
		PreviousWorkers:  previousWorkers,
		CommitInterval:   c.CommitInterval,
		ExactlyOnce:      c.Guarantee == ExactlyOnce,
		SessionTimeout:   c.SessionTimeout,
		DrainTimeout:     c.DrainTimeout,
		RebalanceTimeout: 30 * time.Second,
		Compression:      record.Compression{Codec: codec},
		Replicas:         c.ReplicationFactor,
		Engine:           c.State,
		CacheBytes:       c.CacheBytes,
		OnFailure:        adaptFailureHandler(c.OnFailure),
		Paused:           &a.paused,
		Log: func(msg string, err error) {
			log := c.Logger.With("application", c.ApplicationID)
			if err != nil {
				log.Warn(msg, "err", err)
				return
			}
			log.Info(msg)
		},
	})
	if c.OnStatus != nil {
		var wg sync.WaitGroup
		done := make(chan struct{})
		wg.Go(func() { a.watchStatus(done) }) // ends with Run, which waits for it
		defer wg.Wait()
		defer close(done)
	}
	a.instance.Store(instance)
	defer a.instance.Store(nil) // the engine may be closed from then on
	return instance.Run(ctx)
}

// Pause has this process take no more records, until Resume. What it has done is committed, and it keeps its tasks: others do not take over.
func (a *App) Pause() { a.paused.Store(true) }

// Resume ends a Pause.
func (a *App) Resume() { a.paused.Store(false) }
