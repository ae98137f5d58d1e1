// Package backupsession is the broker's side of an online backup, and defines its protocol. The
// backup tool (tools/backup) opens a session on every broker and coordinates them.
//
// A session pins the logs that the broker leads, so that compaction and retention leave their files
// alone. It pauses transaction markers while the tool collects the end offsets of all brokers, and
// then serves the pinned files. A pin outlasts a change of leader, because committed records stay
// in a follower's log.
//
// A tool that dies cannot harm the broker: a pause ends after pauseMax, and a session after
// IdleTimeout. See docs/internals/tiers-and-backups.md.
package backupsession

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/control/cluster"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/backupctl"
	"github.com/moldau/moldau/internal/proto/ident"
)

const (
	// IdleTimeout is the time after its last request at which a session ends.
	IdleTimeout = 40 * time.Second
	// pauseMax limits how long a session delays transaction markers, including the wait for those in
	// flight.
	pauseMax = 2 * time.Second
	// waitMax limits how long a request waits for logs to load, for a commit or for metadata.
	waitMax = 5 * time.Second
	// sessionsMax limits the number of open sessions.
	sessionsMax = 16
)

// Options holds the dependencies of a Manager.
type Options struct {
	Env        env.Env
	Logger     *slog.Logger
	Self       ident.BrokerID
	Metadata   Metadata
	Partitions *partition.Table
	Markers    Markers
}

// Metadata is the broker's view of the cluster. Await waits until Image satisfies reached.
type Metadata interface {
	Image() *metadata.Image
	Await(ctx context.Context, reached func(*metadata.Image) bool) error
}

// Markers pauses transaction markers. PauseMarkers waits for those in flight, and returns false if
// timeout fires first.
type Markers interface {
	PauseMarkers(timeout <-chan time.Time) bool
	ResumeMarkers()
}

// Manager holds the backup sessions of a broker. It is safe for concurrent use.
type Manager struct {
	opt Options
	mu  struct {
		sync.Mutex
		sessions map[ident.UUID]*session
	}
}

// NewManager returns a Manager. The caller must call Stop after the last request.
func NewManager(opt Options) *Manager {
	m := &Manager{opt: opt}
	m.mu.sessions = make(map[ident.UUID]*session)
	return m
}

// Stop ends all sessions.
func (m *Manager) Stop() {
	m.mu.Lock()
	ids := slices.Collect(maps.Keys(m.mu.sessions))
	m.mu.Unlock()
	for _, id := range ids {
		m.closeSession(id)
	}
}

// Serve executes a request of an authorized caller. It blocks for at most a few seconds.
// The Data of OpRead overwrites buf if that has the capacity.
func (m *Manager) Serve(ctx context.Context, req backupctl.Request, buf []byte) backupctl.Response {
	ctx, cancel := env.WithTimeout(ctx, m.opt.Env.Clock, waitMax)
	defer cancel()
	resp, err := m.serve(ctx, req, buf)
	if err == nil {
		return resp
	}
	resp = backupctl.Response{Error: err.Error()}
	// A fileError affects only one log. Its cause tells a missing file from an unreadable one.
	if failure := (*fileError)(nil); errors.As(err, &failure) {
		resp.Cause = failure.cause()
	}
	return resp
}

func (m *Manager) serve(ctx context.Context, req backupctl.Request, buf []byte) (resp backupctl.Response, err error) {
	switch req.Op {
	case backupctl.OpOpen:
		resp.Session, err = m.openSession(ctx)
		return resp, err
	case backupctl.OpMetadata:
		return m.encodeMetadata(ctx, req.MetadataEnd)
	}
	s, err := m.extendSession(req.Session)
	if err != nil {
		return resp, err
	}
	switch req.Op {
	case backupctl.OpPause:
		err = s.pause()
	case backupctl.OpOffsets:
		im := m.opt.Metadata.Image()
		// A stage is a set of topics whose end offsets the tool reads together.
		resp.Logs = s.readOffsets(ctx, im, req.Stage)
		resp.MetadataEnd = im.Offset() + 1
	case backupctl.OpResume:
		if !s.resume() {
			err = fmt.Errorf("the end offsets were not collected within %v, so transactions have resumed", pauseMax)
		}
	case backupctl.OpList:
		resp.Listing, err = s.list(req.Log)
	case backupctl.OpRead:
		resp.Data, err = s.read(req.Log, req.File, req.Position, buf)
	case backupctl.OpRelease:
		if req.Corruption != "" { // the tool has found the log corrupt while copying it
			s.reportCorruption(req.Log, req.Corruption)
		}
		s.release(req.Log)
	case backupctl.OpKeepAlive: // the session has been extended above
	case backupctl.OpClose:
		m.closeSession(req.Session)
	default:
		err = fmt.Errorf("unknown backup operation %q; use the same release as the brokers", req.Op)
	}
	return resp, err
}

func (m *Manager) openSession(ctx context.Context) (ident.UUID, error) {
	id, s := ident.NewUUID(m.opt.Env.Rand), newSession(&m.opt)
	m.mu.Lock()
	if len(m.mu.sessions) >= sessionsMax {
		m.mu.Unlock()
		return id, fmt.Errorf("%d backups are already running; an abandoned one ends after %v",
			sessionsMax, IdleTimeout)
	}
	m.mu.sessions[id] = s
	s.expiry = m.opt.Env.Clock.AfterFunc(IdleTimeout, func() {
		if m.closeSession(id) {
			m.opt.Logger.Warn("backup abandoned by its client; compaction and retention resume",
				"idle_for", IdleTimeout)
		}
	})
	m.mu.Unlock()
	s.pinLedLogs(ctx, m.opt.Metadata.Image())
	return id, nil
}

func (m *Manager) extendSession(id ident.UUID) (*session, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.mu.sessions[id]
	if s == nil {
		return nil, errors.New("the backup's session has ended, because the broker restarted or was not reachable")
	}
	s.expiry.Reset(IdleTimeout)
	return s, nil
}

// closeSession reports whether the session was open.
func (m *Manager) closeSession(id ident.UUID) bool {
	m.mu.Lock()
	s := m.mu.sessions[id]
	delete(m.mu.sessions, id)
	m.mu.Unlock()
	if s != nil {
		s.expiry.Stop()
		s.close()
	}
	return s != nil
}

func (m *Manager) encodeMetadata(ctx context.Context, end moldau.Offset) (backupctl.Response, error) {
	if err := m.opt.Metadata.Await(ctx, func(im *metadata.Image) bool { return im.Offset()+1 >= end }); err != nil {
		return backupctl.Response{}, fmt.Errorf("the broker has not applied the metadata up to offset %d: %w", end, err)
	}
	im := m.opt.Metadata.Image()
	return backupctl.Response{MetadataEnd: im.Offset() + 1, Data: cluster.EncodeRecords(im.Records())}, nil
}
