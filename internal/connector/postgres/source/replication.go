package source

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/moldau/moldau/internal/connector/postgres"
)

const (
	// heartbeatInterval is well below any sensible wal_sender_timeout.
	heartbeatInterval = time.Second
	readBufferBytes   = 256 << 10
)

// replication is a connection that streams the changes of a replication slot. A goroutine of its
// own sends the confirmations, so that the server keeps the connection while the source waits for
// Kafka.
type replication struct {
	conn      *pgconn.PgConn
	messages  *pgproto3.Frontend
	confirmed atomic.Uint64 // the WAL position (LSN) to report to the server
	wake      chan struct{}
	stop      context.CancelFunc
	sender    sync.WaitGroup
}

// startReplication streams from the slot's confirmed LSN on.
func (s *session) startReplication(ctx context.Context) (*replication, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	// An earlier process of this source may still hold the slot. This ends its connection.
	if err := s.releaseSlot(ctx); err != nil {
		return nil, err
	}
	conn, err := s.Runner.Database.ConnectReplication(ctx)
	if err != nil {
		return nil, err
	}
	_, isEncrypted := conn.Conn().(*tls.Conn)
	input := bufio.NewReaderSize(&pacedReader{from: conn.Conn(), isEncrypted: isEncrypted}, readBufferBytes)
	r := &replication{conn: conn, messages: pgproto3.NewFrontend(input, conn.Conn()), wake: make(chan struct{}, 1)}
	if err := r.start(ctx, s.slot()); err != nil {
		postgres.Close(conn)
		return nil, fmt.Errorf("start to read the replication slot %s: %w", s.slot(), err)
	}
	var sending context.Context
	sending, r.stop = context.WithCancel(context.Background())
	r.sender.Go(func() { r.sendConfirmations(sending) })
	return r, nil
}

func (r *replication) start(ctx context.Context, slot string) error {
	const command = "START_REPLICATION SLOT %s LOGICAL 0/0 (proto_version '1', publication_names '%[1]s')"
	if err := r.conn.SyncConn(ctx); err != nil {
		return err
	}
	r.messages.Send(&pgproto3.Query{String: fmt.Sprintf(command, slot)})
	if err := errors.Join(r.setDeadline(time.Now().Add(requestTimeout)), r.messages.Flush()); err != nil {
		return err
	}
	for {
		message, err := r.messages.Receive()
		switch message := message.(type) {
		case nil:
			return err
		case *pgproto3.ErrorResponse:
			return pgconn.ErrorResponseToPgError(message)
		case *pgproto3.CopyBothResponse:
			return nil
		}
	}
}

func (r *replication) close() {
	r.stop()
	_ = r.conn.Conn().SetDeadline(time.Now().Add(time.Second)) // it ends a blocked write, or fails if closed
	r.sender.Wait()
	postgres.Close(r.conn)
}

func (r *replication) setDeadline(deadline time.Time) error {
	return r.conn.Conn().SetReadDeadline(deadline)
}

// receive returns the next message, which is valid until the next call, or nil after the deadline.
func (r *replication) receive() ([]byte, error) {
	for {
		message, err := r.messages.Receive()
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return nil, nil
		}
		switch message := message.(type) {
		case nil:
			return nil, err
		case *pgproto3.CopyData:
			return message.Data, nil
		case *pgproto3.ErrorResponse:
			return nil, pgconn.ErrorResponseToPgError(message)
		case *pgproto3.CopyDone, *pgproto3.CommandComplete:
			return nil, errors.New("the server has ended the stream")
		}
	}
}

// confirm lets the server forget the transactions that commit before lsn.
func (r *replication) confirm(lsn pglogrepl.LSN) {
	r.confirmed.Store(uint64(lsn))
	r.requestProgress()
}

// requestProgress sends a confirmation now, to which the server replies with its position.
func (r *replication) requestProgress() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

func (r *replication) sendConfirmations(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-r.wake:
		case <-time.After(heartbeatInterval):
		}
		update := pglogrepl.StandbyStatusUpdate{
			WALWritePosition: pglogrepl.LSN(r.confirmed.Load()),
			ReplyRequested:   true, // the reply is a keepalive with the server's progress
		}
		if pglogrepl.SendStandbyStatusUpdate(ctx, r.conn, update) != nil {
			return // receive fails too
		}
	}
}

// pacedReader waits a moment after it has emptied the socket. The server writes each change separately,
// and waking up for each would cost more than all other work.
type pacedReader struct {
	from        io.Reader
	isEncrypted bool
	wasEmpty    bool
}

func (p *pacedReader) Read(buffer []byte) (int, error) {
	const (
		pause          = 2 * time.Millisecond
		blocking       = 20 * time.Microsecond // a read that takes longer has waited for data
		shortReadBytes = 16 << 10
	)
	if p.wasEmpty {
		time.Sleep(pause)
	}
	start := time.Now()
	n, err := p.from.Read(buffer)
	// A short read means an empty socket. With TLS, however, a read returns only one TLS record, so
	// it must also have waited.
	p.wasEmpty = n < shortReadBytes && (!p.isEncrypted || time.Since(start) > blocking)
	return n, err
}
