package iceberg

import (
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/moldau/moldau/bench/subject"
)

// namespace is the folder of both tables.
const namespace = "lake"

//go:embed pom.xml
var pom string

const workerProperties = `bootstrap.servers=%s
listeners=http://127.0.0.1:0
offset.storage.file.filename=offsets
# A task without records notices a commit only this often.
offset.flush.interval.ms=2000
plugin.discovery=service_load
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.json.JsonConverter
value.converter.schemas.enable=false
`

const sinkProperties = `name=lake
connector.class=org.apache.iceberg.connect.IcebergSinkConnector
topics=apache
iceberg.tables=lake.apache
iceberg.tables.auto-create-enabled=true
iceberg.control.commit.interval-ms=10000
iceberg.kafka.bootstrap.servers=%s
iceberg.catalog.type=hadoop
iceberg.catalog.warehouse=%s
`

func (b *bench) startSink(ctx context.Context, name string) (*subject.Process, error) {
	switch name {
	case moldauName:
		return subject.Run(b.moldauSink("--commit-interval", "10s", "--no-maintenance"))
	case apacheName:
		return b.startApacheSink(ctx)
	}
	return nil, fmt.Errorf("-only accepts %s and %s", moldauName, apacheName)
}

func (b *bench) moldauSink(flags ...string) *exec.Cmd {
	command := exec.Command(b.flags.Moldau, "iceberg", "sink", "lake", "-b", b.broker, "--topics", moldauName,
		"--warehouse", filepath.Join(b.dir, namespace))
	command.Args = append(command.Args, flags...)
	// These are the types that Apache's sink infers.
	columns := []string{"id=long", "customer=string", "country=string", "total=double", "paid=boolean", "page=string"}
	for _, column := range columns {
		command.Args = append(command.Args, "--column", moldauName+"."+column)
	}
	command.Stderr = b.progress
	return command
}

// runToEnd returns the CPU time of a sink that catches up, and then maintains its table.
func (b *bench) runToEnd() (time.Duration, error) {
	command := b.moldauSink("--until", "end")
	if err := command.Run(); err != nil {
		return 0, err
	}
	return command.ProcessState.UserTime() + command.ProcessState.SystemTime(), nil
}

func (b *bench) startApacheSink(ctx context.Context) (*subject.Process, error) {
	for name, content := range map[string]string{
		"pom.xml":           pom,
		"worker.properties": fmt.Sprintf(workerProperties, b.broker),
		"sink.properties":   fmt.Sprintf(sinkProperties, b.broker, b.dir),
	} {
		if err := os.WriteFile(filepath.Join(b.dir, name), []byte(content), 0o600); err != nil {
			return nil, err
		}
	}
	download := exec.CommandContext(ctx, "mvn", "-q", "dependency:copy-dependencies", "-DoutputDirectory=jars")
	download.Dir = b.dir
	if out, err := download.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("download the sink: %w\n%s", err, out)
	}
	// The initial heap and the collector are those of connect-standalone.sh.
	command := exec.Command("java", "-Xms256M", "-Xmx"+b.flags.Heap, "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20",
		"-XX:InitiatingHeapOccupancyPercent=35", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
		"-cp", "jars/*", "org.apache.kafka.connect.cli.ConnectStandalone", "worker.properties", "sink.properties")
	command.Dir = b.dir
	command.Stderr = b.progress
	return subject.Run(command)
}
