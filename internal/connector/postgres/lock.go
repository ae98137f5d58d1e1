package postgres

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"

	"github.com/jackc/pgx/v5"
)

// TakeLock takes a PostgreSQL advisory lock, identified by a name. conn must not hold it yet.
// TakeLock first ends the database sessions that hold or await the lock, because those belong to
// earlier processes (copies) of the same connector, which may be frozen. The lock lasts until
// ReleaseLock or the end of the connection.
func TakeLock(ctx context.Context, conn *pgx.Conn, name string) error {
	// pg_locks shows a 64-bit key as its high half in classid and its low half in objid, with
	// objsubid 1.
	const terminate = `SELECT pg_terminate_backend(pid) FROM pg_locks
		WHERE locktype = 'advisory' AND classid = $1 AND objid = $2 AND objsubid = 1
		AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`
	const insufficientPrivilege = "42501"
	key := lockKey(name)
	_, err := conn.Exec(ctx, terminate, uint32(key>>32), uint32(key))
	if SQLState(err) == insufficientPrivilege {
		// The cause is not wrapped, because a missing right would end the connector. A retry
		// succeeds once the other session has ended.
		return errors.New("the previous copy is still connected as another role, whose sessions this one cannot end")
	}
	if err != nil {
		return fmt.Errorf("end the session of the previous copy: %w", err)
	}
	if _, err := conn.Exec(ctx, "SELECT pg_advisory_lock($1)", key); err != nil {
		return fmt.Errorf("wait for the previous copy: %w", err)
	}
	return nil
}

// ReleaseLock undoes TakeLock.
func ReleaseLock(ctx context.Context, conn *pgx.Conn, name string) error {
	if _, err := conn.Exec(ctx, "SELECT pg_advisory_unlock($1)", lockKey(name)); err != nil {
		return fmt.Errorf("release the advisory lock: %w", err)
	}
	return nil
}

func lockKey(name string) int64 {
	hash := fnv.New64a()
	fmt.Fprint(hash, name)
	return int64(hash.Sum64())
}
