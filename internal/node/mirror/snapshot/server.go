// Package snapshot takes and commits the snapshots that make the failover of a mirror, a copy of
// topics from another cluster, consistent (docs/internals/mirrors.md). A snapshot has the offsets of the groups and
// the ends of the logs, read while transaction markers are paused.
//
// The Server runs on every broker and serves the mirrors of other clusters. A Keeper runs in the
// task of each mirror. Package core/failover makes their decisions.
package snapshot

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/failover"
	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/coordinator/transactions"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/wire"
)

// requestTimeout limits a request, and so the whole of a snapshot.
const requestTimeout = 8 * time.Second

// Options holds the dependencies of a Server.
type Options struct {
	Env  env.Env
	Self ident.BrokerID
	// Image returns this broker's metadata, and CurrentImage every change committed before the call.
	Image        func() *metadata.Image
	CurrentImage func(context.Context) (*metadata.Image, error)
	Partitions   *partition.Table
	Markers      *transactions.MarkerWriter
	Transactions *transactions.Coordinator
	Groups       *coordinator.Coordinator[*group.Groups, group.Record]
	// Request sends a request to another broker of this cluster.
	Request func(context.Context, ident.BrokerID, kmsg.Request) (kmsg.Response, error)
}

// Server is a broker's part in the snapshots of its cluster. It is safe for concurrent use.
type Server struct {
	opt Options
	mu  struct {
		sync.Mutex
		pause *pause // nil unless a snapshot is pausing the markers
	}
}

// NewServer returns a Server. It starts no goroutines.
func NewServer(opt Options) *Server { return &Server{opt: opt} }

// ServeStep executes a step of the snapshot that another broker is taking, and returns the response.
func (s *Server) ServeStep(ctx context.Context, encoded []byte) []byte {
	ctx, cancel := env.WithTimeout(ctx, s.opt.Env.Clock, requestTimeout)
	defer cancel()
	var req request
	var resp response
	err := json.Unmarshal(encoded, &req)
	if err == nil {
		resp, err = s.serve(ctx, req)
	}
	if err != nil {
		resp = response{Error: err.Error()}
	}
	encoded, _ = json.Marshal(resp) // strings and integers always encode
	return encoded
}

func (s *Server) serve(ctx context.Context, req request) (resp response, err error) {
	topics, topicsErr := mirrortask.NewFilter(req.Topics)
	groups, groupsErr := mirrortask.NewFilter(req.Groups)
	if err := errors.Join(topicsErr, groupsErr); err != nil {
		return resp, err
	}
	switch req.Op {
	case opPause:
		err = s.beginPause(req.Pause, topics.Matches)
	case opReadGroups:
		err = s.readGroups(ctx, req.Pause, groups.Matches)
	case opReadEnds:
		err = s.readEnds(req.Pause)
	case opResume:
		resp.Report.Format = reportFormat
		resp.Report.Report, err = s.endPause(req.Pause)
	default:
		err = fmt.Errorf("unknown snapshot operation %.100q", req.Op)
	}
	return resp, err
}

// Take takes a snapshot of this cluster. This broker drives the steps instead of the mirror, so
// that the markers are not paused for round trips between the clusters.
func (s *Server) Take(ctx context.Context, selected mirrorctl.Selection) (*failover.Snapshot, error) {
	ctx, cancel := env.WithTimeout(ctx, s.opt.Env.Clock, requestTimeout)
	defer cancel()
	topics, err := mirrortask.NewFilter(selected.Topics)
	if err != nil {
		return nil, err
	}
	brokers, err := leaders(s.opt.Image(), topics.Matches)
	if err != nil {
		return nil, err
	}
	req := request{Selection: selected, Pause: ident.NewUUID(s.opt.Env.Rand)}
	readErr := s.pauseAndRead(ctx, brokers, req)
	reports, resumeErr := s.callAll(ctx, brokers, req, opResume) // also after a failure, to end the pause early
	if readErr != nil {
		return nil, readErr
	}
	if resumeErr != nil {
		return nil, resumeErr
	}
	im, err := s.opt.CurrentImage(ctx)
	if err != nil {
		return nil, err
	}
	return failover.Assemble(im, topics.Matches, reports, s.opt.Env.Clock.Now())
}

// leaders returns the sorted IDs of the brokers that take part in a snapshot. It fails if the snapshot
// would, so that transactions are not paused in vain.
func leaders(im *metadata.Image, selects func(string) bool) (brokers []ident.BrokerID, err error) {
	for t := range im.Topics() {
		if !failover.IsReported(t.Name, selects) { // the selected topics, and those of offsets and transactions
			continue
		}
		for i, p := range t.Partitions {
			if im.Leader(p) == ident.NoBroker {
				return nil, fmt.Errorf("partition %d of the topic %q has no leader in the source", i, t.Name)
			}
			brokers = append(brokers, p.Leader)
		}
	}
	slices.Sort(brokers)
	return slices.Compact(brokers), nil
}

// pauseAndRead pauses the first broker before the others, so that two snapshots do not wait for each other.
// Groups are read before the ends of the logs, so that no offset is beyond its partition.
func (s *Server) pauseAndRead(ctx context.Context, brokers []ident.BrokerID, req request) error {
	first := min(len(brokers), 1)
	steps := []struct {
		op      op
		brokers []ident.BrokerID
	}{
		{op: opPause, brokers: brokers[:first]},
		{op: opPause, brokers: brokers[first:]},
		{op: opReadGroups, brokers: brokers},
		{op: opReadEnds, brokers: brokers},
	}
	// Each broker ends its pause by itself after pauseMax. The others may begin theirs up to that
	// long after the first.
	ctx, cancel := env.WithTimeout(ctx, s.opt.Env.Clock, 2*pauseMax)
	defer cancel()
	for _, step := range steps {
		if _, err := s.callAll(ctx, step.brokers, req, step.op); err != nil {
			return err
		}
	}
	return nil
}

// callAll sends an operation to all brokers at once, and waits for all of them even if one fails.
func (s *Server) callAll(ctx context.Context, brokers []ident.BrokerID, req request, o op) ([]failover.Report, error) {
	req.Op = o
	reports := make([]failover.Report, len(brokers))
	errs := make([]error, len(brokers))
	var calls sync.WaitGroup
	for i, id := range brokers {
		s.opt.Env.Spawn(&calls, "snapshot request", func() {
			resp, err := s.callBroker(ctx, id, req)
			reports[i] = resp.Report.Report
			errs[i] = err
		})
	}
	calls.Wait()
	for i, err := range errs {
		if err != nil {
			return nil, fmt.Errorf("broker %d: %w", brokers[i], err)
		}
	}
	return reports, nil
}

var errOtherRelease = errors.New("it has another release, whose reports are unsupported; " +
	"upgrade all brokers of the source")

func (s *Server) callBroker(ctx context.Context, id ident.BrokerID, req request) (response, error) {
	if id == s.opt.Self {
		return s.serve(ctx, req)
	}
	var resp response
	encoded, _ := json.Marshal(req) // strings and integers always encode
	answer, err := s.opt.Request(ctx, id, wire.NewPrivateRequest(wire.SnapshotStep, encoded))
	if err != nil {
		return resp, err
	}
	if err := json.Unmarshal(answer.(*wire.PrivateResponse).Body, &resp); err != nil {
		return resp, errOtherRelease
	}
	if resp.Error != "" {
		return resp, errors.New(resp.Error)
	}
	return resp, nil
}

// Describe returns the current leader epoch of each partition of the selected topics.
func (s *Server) Describe(ctx context.Context, selected mirrorctl.Selection) (source mirrorctl.Source, _ error) {
	ctx, cancel := env.WithTimeout(ctx, s.opt.Env.Clock, requestTimeout)
	defer cancel()
	topics, err := mirrortask.NewFilter(selected.Topics)
	if err != nil {
		return source, err
	}
	im, err := s.opt.CurrentImage(ctx)
	if err != nil {
		return source, err
	}
	source.Epochs = failover.Epochs(im, topics.Matches)
	if selected.WithCopies {
		source.Copies = mirrortask.DescribeCopies(im, topics.Matches)
	}
	return source, nil
}
