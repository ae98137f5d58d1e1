package postgres

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// raiseSenderTimeout raises a short wal_sender_timeout to its default. It stays on, because it frees
// the slot of a source that has vanished.
const raiseSenderTimeout = `SELECT set_config(name, '60s', false) FROM pg_settings
	WHERE name = 'wal_sender_timeout' AND setting::int BETWEEN 1 AND 60000`

// timeoutStatements turn off the timeouts that depend on the version of the server. They are not among
// the sessionSettings, because an unknown name in the startup message fails the connection.
func timeoutStatements(conn *pgconn.PgConn) (statements []string) {
	var version int
	_, _ = fmt.Sscanf(conn.ParameterStatus("server_version"), "%d", &version) // as in 17.2 or 18beta1
	if version >= 17 {
		statements = append(statements, "SET transaction_timeout = 0") // it also ends logical decoding
	}
	if version >= 14 {
		// tcp_user_timeout ends a connection that the source does not read while it waits for Kafka.
		statements = append(statements, "SET idle_session_timeout = 0", "SET tcp_user_timeout = 0")
	}
	return statements
}

// liftTimeouts runs the timeoutStatements and more, in one round trip.
func liftTimeouts(ctx context.Context, conn *pgconn.PgConn, more ...string) error {
	statements := append(timeoutStatements(conn), more...)
	if err := conn.Exec(ctx, strings.Join(statements, "; ")).Close(); err != nil {
		return fmt.Errorf("turn off the timeouts of the session: %w", err)
	}
	return nil
}
