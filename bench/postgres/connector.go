package postgres

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moldau/moldau/bench/subject"
)

// A connector copies a table to the topic TABLE.public.TABLE.
type connector interface {
	// start begins or continues to copy the table, and returns the process that does so.
	start(ctx context.Context, table string) (*subject.Process, error)
	// stop ends the copying, and keeps the position.
	stop(ctx context.Context, table string) error
}

// source is `moldau pg source`.
type source struct {
	*bench
	process *subject.Process
}

func (s *source) start(ctx context.Context, table string) (_ *subject.Process, err error) {
	s.process, err = s.startConnector(ctx, s.flags.Moldau, "source", table, "--tables", table, "--envelope", "debezium")
	return s.process, err
}

// startConnector runs `moldau pg` with the benchmark's broker and database, until ctx ends.
func (b *bench) startConnector(ctx context.Context, binary string, args ...string) (*subject.Process, error) {
	args = slices.Concat([]string{"pg"}, args, []string{"-b", b.broker, "--dsn-file", b.dsnFile()})
	command := exec.CommandContext(ctx, binary, args...)
	command.Stderr = b.progress
	return subject.Run(command)
}

func (b *bench) dsnFile() string { return filepath.Join(b.dir, "dsn") }

func (s *source) stop(context.Context, string) error {
	s.process.Stop()
	return nil
}

// debezium is a worker of Kafka Connect, as examples/integrations/connect sets it up.
type debezium struct {
	*subject.Process
	api          string
	databasePort string
}

func (b *bench) startDebezium(ctx context.Context) (*debezium, error) {
	root, err := subject.Root()
	if err != nil {
		return nil, err
	}
	example := filepath.Join(root, "examples", "integrations", "connect")
	jars := filepath.Join(b.dir, "jars")
	download := exec.CommandContext(ctx, "mvn", "-q", "-f", filepath.Join(example, "pom.xml"),
		"dependency:copy-dependencies", "-DoutputDirectory="+jars)
	if out, err := download.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("download Debezium: %w\n%s", err, out)
	}
	ports, err := subject.FreePorts(1)
	if err != nil {
		return nil, err
	}
	address := "127.0.0.1:" + ports[0]
	template, err := os.ReadFile(filepath.Join(example, "worker.properties"))
	if err != nil {
		return nil, err
	}
	properties := strings.NewReplacer("localhost:9092", b.broker, "localhost:8083", address).Replace(string(template))
	file := filepath.Join(b.dir, "worker.properties")
	if err := os.WriteFile(file, []byte(properties), 0o600); err != nil {
		return nil, err
	}
	// The initial heap and the collector are those of connect-distributed.sh.
	command := exec.Command("java", "-Xms256M", "-Xmx"+b.flags.Heap, "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20",
		"-XX:InitiatingHeapOccupancyPercent=35", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
		"-cp", filepath.Join(jars, "*"), "org.apache.kafka.connect.cli.ConnectDistributed", file)
	command.Stderr = b.progress
	d := &debezium{api: "http://" + address, databasePort: strconv.Itoa(int(b.conn.Config().Port))}
	d.Process, err = subject.Run(command)
	return d, err
}

func (d *debezium) start(ctx context.Context, table string) (*subject.Process, error) {
	config, err := json.Marshal(map[string]string{
		"connector.class":             "io.debezium.connector.postgresql.PostgresConnector",
		"exactly.once.support":        "required",
		"database.hostname":           "127.0.0.1",
		"database.port":               d.databasePort,
		"database.user":               "postgres",
		"database.password":           "postgres",
		"database.dbname":             "postgres",
		"plugin.name":                 "pgoutput",
		"slot.name":                   table,
		"publication.name":            table,
		"publication.autocreate.mode": "filtered",
		"table.include.list":          "public." + table,
		"topic.prefix":                table,
	})
	if err != nil {
		return nil, err
	}
	return d.Process, d.request(ctx, http.MethodPut, "/connectors/"+table+"/config", config)
}

func (d *debezium) stop(ctx context.Context, table string) error {
	return d.request(ctx, http.MethodDelete, "/connectors/"+table, nil /* body */)
}

// request retries while the worker starts or rebalances.
func (d *debezium) request(ctx context.Context, method, path string, body []byte) error {
	return subject.Retry(ctx, func() error {
		request, err := http.NewRequestWithContext(ctx, method, d.api+path, bytes.NewReader(body))
		if err != nil {
			return err
		}
		request.Header.Set("Content-Type", "application/json")
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		if response.StatusCode >= http.StatusMultipleChoices {
			return fmt.Errorf("%s %s: %s: %s", method, path, response.Status, text)
		}
		return err
	})
}
