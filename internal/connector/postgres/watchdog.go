package postgres

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/moldau/moldau/internal/kit/env"
)

// After a failover, the old connections go silent, and TCP takes a quarter of an hour to give up. A
// deadline for each statement would also end one that waits for a migration's lock. So a connection
// that has been silent for a while asks the server, on a new connection, whether it is being served.
// Unlike a socket option, that works on every platform and through proxies.

// SilenceMax is how long a connection waits for a response before it asks whether it is being served.
const SilenceMax = 20 * time.Second

// ErrSilent ends a connection that is not being served.
var ErrSilent = errors.New("the connection to PostgreSQL has gone silent, as after a failover")

// IsServing reports whether the server process with this ID exists and does not wait for its client.
// If the server rejects the question, as at its limit of connections, it is taken to be serving. The
// same holds while DNS does not respond.
func (d *Database) IsServing(ctx context.Context, pid uint32) bool {
	const query = `SELECT EXISTS (SELECT FROM pg_catalog.pg_stat_activity
		WHERE pid = $1::int AND pid <> pg_catalog.pg_backend_pid() AND wait_event_type IS DISTINCT FROM 'Client'
			AND usename = session_user AND datname = pg_catalog.current_database())`
	config, err := d.readPoolerConfig()
	if err != nil {
		return true
	}
	config.ConnectTimeout = connectTimeout // it does not include the lookup
	conn, err := pgx.ConnectConfig(ctx, config)
	if lookup, ok := errors.AsType[*net.DNSError](err); ok && !lookup.IsNotFound {
		return true
	}
	if err != nil {
		return SQLState(err) != ""
	}
	defer Close(conn)
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	var isServing bool
	err = conn.QueryRow(ctx, query, pgx.QueryExecModeExec, pid).Scan(&isServing)
	return isServing || SQLState(err) != ""
}

// A watchedConn fails a read that the server will never answer. That also ends a blocked write,
// because pgx reads during one.
type watchedConn struct {
	net.Conn
	isServing func(context.Context) bool
	isSilent  atomic.Bool
}

func (c *watchedConn) Read(buffer []byte) (int, error) {
	reading, cancel := context.WithCancel(context.Background())
	defer cancel()
	watchdog := time.AfterFunc(SilenceMax, func() { c.watch(reading) })
	defer watchdog.Stop()
	n, err := c.Conn.Read(buffer)
	if err != nil && c.isSilent.Load() {
		err = ErrSilent
	}
	return n, err
}

// watch closes the connection once it is not being served, unless the read ends first.
func (c *watchedConn) watch(reading context.Context) {
	for c.isServing(reading) {
		if env.Sleep(reading, env.RealClock{}, SilenceMax) != nil {
			return
		}
	}
	if reading.Err() == nil {
		c.isSilent.Store(true)
		_ = c.Close() // the read reports the failure
	}
}

// connectWatched opens a connection whose statements fail with ErrSilent instead of hanging. It also
// returns the ID of its server process, which behind a pooler is not the announced one.
func (d *Database) connectWatched(ctx context.Context, config *pgx.ConnConfig) (*pgx.Conn, uint32, error) {
	var watchedPID atomic.Uint32
	isServing := func(ctx context.Context) bool { return d.IsServing(ctx, watchedPID.Load()) }
	watched := config.Copy()
	watched.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := config.DialFunc(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &watchedConn{Conn: conn, isServing: isServing}, nil
	}
	conn, err := pgx.ConnectConfig(ctx, watched)
	if err != nil {
		return nil, 0, fmt.Errorf("connect to PostgreSQL: %w", err)
	}
	pid, err := serverPID(ctx, conn)
	if err != nil {
		Close(conn)
		return nil, 0, fmt.Errorf("connect to PostgreSQL: %w", err)
	}
	watchedPID.Store(pid)
	return conn, pid, nil
}

// serverPID prepares no statement, which a pooler could pass on to another client.
func serverPID(ctx context.Context, conn *pgx.Conn) (pid uint32, err error) {
	err = conn.QueryRow(ctx, "SELECT pg_catalog.pg_backend_pid()", pgx.QueryExecModeExec).Scan(&pid)
	return pid, err
}
