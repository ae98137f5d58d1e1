// Package postgres holds what the two PostgreSQL connectors share: connections, the handling of
// errors, standby copies, status reports and metrics. The connectors are its subpackages: source
// copies tables to topics, and sink copies topics to tables.
//
// A connector is an ordinary Kafka client without local state. Several processes, its copies, may
// run at once. A [Runner] chooses the active copy through a consumer group and restarts its work
// after errors. Only a permanent error, such as one from [Stopf], ends the connector. The group
// only avoids wasted work. For correctness, each connector fences earlier copies in the system to
// which it writes.
package postgres

import (
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/moldau/moldau/internal/connector"
)

const (
	connectTimeout = 10 * time.Second
	poolerTimeout  = 2 * time.Second
	closeTimeout   = 2 * time.Second
)

// sessionSettings override those of the server, the database, the role and the DSN, so that values
// have one text form and mean the same in both directions.
func sessionSettings() map[string]string {
	return map[string]string{
		"client_encoding":             "UTF8",
		"timezone":                    "UTC",
		"datestyle":                   "ISO, YMD",
		"intervalstyle":               "iso_8601",
		"extra_float_digits":          "3", // print floats without loss
		"bytea_output":                "hex",
		"lc_monetary":                 "C",
		"xmloption":                   "content",
		"array_nulls":                 "on",
		"standard_conforming_strings": "on",
		"search_path":                 "",    // nobody can put a function in the place of a built-in one
		"row_security":                "off", // a policy causes an error instead of hiding rows
		"synchronous_commit":          "on",
		"jit":                         "off", // compiling takes far longer than a batch or a catalog query

		"default_transaction_isolation":       "read committed",
		"statement_timeout":                   "0",
		"lock_timeout":                        "0",
		"idle_in_transaction_session_timeout": "0",
	}
}

// Database opens connections with the DSN (connection string) in a file. It reads the file for each
// connection, so a password can change while a connector runs. The file must be replaced
// atomically: like a wrong password, a missing or incomplete file ends the connector.
type Database struct {
	dsnFile string
	dsn     string // if there is no file
	address string
}

// OpenDatabase checks that the file holds a connection URL or keyword/value string of libpq. It does
// not connect.
func OpenDatabase(dsnFile string) (*Database, error) {
	return open(&Database{dsnFile: dsnFile})
}

// OpenDatabaseAt is OpenDatabase for a connection string that does not change.
func OpenDatabaseAt(dsn string) (*Database, error) { return open(&Database{dsn: dsn}) }

func open(d *Database) (*Database, error) {
	config, err := d.readConfig()
	if err != nil {
		return nil, err
	}
	d.address = net.JoinHostPort(config.Host, strconv.Itoa(int(config.Port))) + "/" + config.Database
	return d, nil
}

// String returns host:port/name.
func (d *Database) String() string { return d.address }

func (d *Database) readConfig() (*pgx.ConnConfig, error) {
	const hint = "write one line like postgres://user:password@host:5432/database, with special characters " +
		"percent-encoded, and check the files that it names"
	dsn, origin := d.dsn, "variable"
	if d.dsnFile != "" {
		text, err := os.ReadFile(d.dsnFile)
		if err != nil {
			return nil, connector.Stopf(hint, "cannot read the DSN file: %v", withoutPath(err))
		}
		dsn, origin = strings.TrimPrefix(string(text), "\ufeff"), "file "+d.dsnFile
	}
	dsn = strings.TrimSpace(dsn)
	config, err := pgx.ParseConfig(dsn)
	// The parser's error is dropped, because it can quote a part of a malformed password.
	if err != nil || dsn == "" || hasUnescapedPassword(dsn) || hasMalformedSetting(config) {
		return nil, connector.Stopf(hint, "the DSN %s holds no valid connection string", origin)
	}
	if config.ConnectTimeout == 0 {
		config.ConnectTimeout = connectTimeout
	}
	settings := sessionSettings()
	maps.DeleteFunc(config.RuntimeParams, func(name, _ string) bool {
		_, isFixed := settings[strings.ToLower(name)]
		return isFixed
	})
	maps.Copy(config.RuntimeParams, settings)
	delete(config.RuntimeParams, "replication")
	if config.RuntimeParams["application_name"] == "" {
		config.RuntimeParams["application_name"] = "moldau"
	}
	return config, nil
}

// readPoolerConfig leaves out the settings, because PgBouncer rejects them in the startup message.
func (d *Database) readPoolerConfig() (*pgx.ConnConfig, error) {
	config, err := d.readConfig()
	if err != nil {
		return nil, err
	}
	for name := range sessionSettings() {
		delete(config.RuntimeParams, name)
	}
	return config, nil
}

// withoutPath drops the file's name from err, because a user may have given the DSN in its place.
func withoutPath(err error) error {
	if failed, ok := err.(*os.PathError); ok {
		return failed.Err
	}
	return err
}

// hasUnescapedPassword reports whether a URL has an @ after the end of its user information. A part of
// the password would then be taken for the host or the database, which messages show.
func hasUnescapedPassword(dsn string) bool {
	scheme, rest, _ := strings.Cut(dsn, "://")
	if scheme != "postgres" && scheme != "postgresql" {
		return false
	}
	end := strings.IndexAny(rest, "@/?#")
	return end >= 0 && strings.Contains(rest[end+1:], "@")
}

// hasMalformedSetting reports whether a URL with an unknown scheme or in quotes was read as a
// keyword/value string. Its password is then in the name of a setting, which the server's error shows.
func hasMalformedSetting(config *pgx.ConnConfig) bool {
	for name := range config.RuntimeParams {
		if strings.ContainsAny(name, ":/@") {
			return true
		}
	}
	return false
}

// Connect opens a connection for queries. Its search path is empty. It refuses a pooler that rejects or
// drops the settings. A proxy that passes them on is fine.
func (d *Database) Connect(ctx context.Context) (*pgx.Conn, error) {
	config, err := d.readConfig()
	if err != nil {
		return nil, err
	}
	pooled := connector.Stopf("connect to PostgreSQL directly",
		"%s is a pooler, which does not pass on the settings that a source needs", d)
	conn, pid, err := d.connectWatched(ctx, config)
	if err != nil && strings.Contains(err.Error(), "unsupported startup parameter") { // from PgBouncer
		return nil, pooled
	}
	if err != nil {
		return nil, err
	}
	if isProxied := pid != conn.PgConn().PID(); isProxied && lacksSettings(ctx, conn) {
		Close(conn)
		return nil, pooled
	}
	if err := liftTimeouts(ctx, conn.PgConn()); err != nil {
		Close(conn)
		return nil, err
	}
	return conn, nil
}

// lacksSettings tests one of the sessionSettings. It leaves a broken connection to the next statement.
func lacksSettings(ctx context.Context, conn *pgx.Conn) bool {
	const name = "row_security"
	var value string
	err := conn.QueryRow(ctx, "SHOW "+name, pgx.QueryExecModeExec).Scan(&value)
	return err == nil && value != sessionSettings()[name]
}

// ConnectForWriting opens a connection with the role's search path, on which triggers may depend.
// It may go through a pooler in session mode.
func (d *Database) ConnectForWriting(ctx context.Context) (*pgx.Conn, error) {
	config, err := d.readPoolerConfig()
	if err != nil {
		return nil, err
	}
	began := time.Now()
	conn, pid, err := d.connectWatched(ctx, config)
	if err != nil {
		return nil, err
	}
	isPooled := pid != conn.PgConn().PID()
	// A distant pooler must not be mistaken for one that lets the second client wait.
	patience := poolerTimeout + 2*time.Since(began)
	if isPooled && d.isShared(ctx, config, conn, pid, patience) {
		Close(conn)
		return nil, connector.Stopf("connect to PostgreSQL directly, or to a pool in session mode",
			"%s is a pooler in transaction mode, which would give the sink's settings and locks to other clients", d)
	}
	statements := timeoutStatements(conn.PgConn())
	for name, value := range sessionSettings() {
		if name != "search_path" {
			statements = append(statements, fmt.Sprintf("SET %s = '%s'", name, value))
		}
	}
	if _, err := conn.Exec(ctx, strings.Join(statements, "; ")); err != nil {
		Close(conn)
		return nil, fmt.Errorf("configure the session: %w", err)
	}
	return conn, nil
}

// isShared reports whether a pooler gives the server process pid of conn to a second client, or another
// process to conn. A full pool in session mode lets the second client wait for longer than patience.
func (d *Database) isShared(
	ctx context.Context, config *pgx.ConnConfig, conn *pgx.Conn, pid uint32, patience time.Duration,
) bool {
	waiting, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	second, secondPID, err := d.connectWatched(waiting, config)
	if err != nil {
		return false
	}
	defer Close(second)
	laterPID, err := serverPID(ctx, conn)
	return secondPID == pid || (err == nil && laterPID != pid)
}

// ConnectReplication opens a connection for logical replication, with the same settings.
func (d *Database) ConnectReplication(ctx context.Context) (*pgconn.PgConn, error) {
	config, err := d.readConfig()
	if err != nil {
		return nil, err
	}
	config.RuntimeParams["replication"] = "database"
	conn, err := pgconn.ConnectConfig(ctx, &config.Config)
	if err != nil {
		return nil, fmt.Errorf("connect to PostgreSQL for replication: %w", err)
	}
	if err := liftTimeouts(ctx, conn, raiseSenderTimeout); err != nil {
		Close(conn)
		return nil, err
	}
	return conn, nil
}

// Close closes a connection of either kind, and does not wait long for a server that hangs.
func Close(conn interface{ Close(context.Context) error }) {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	_ = conn.Close(ctx) // the socket is closed in any case
}
