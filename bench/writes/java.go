package writes

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"time"

	"github.com/moldau/moldau/bench/subject"
)

// The tool takes a number of records instead of a duration.
const javaRecordsPerSecond, javaRecordBytes = 200_000, 1024

// openJava runs kafka-producer-perf-test on one partition, in a new JVM each time, as its script does.
func openJava(ctx context.Context, b *benchmark, c *contender) (*load, error) {
	classPath, err := subject.KafkaClassPath(ctx, "tools", filepath.Join(b.dir, "bin"))
	if err != nil {
		return nil, err
	}
	run := func(ctx context.Context, t trial) (outcome, error) {
		records := max(int(javaRecordsPerSecond*t.duration.Seconds()), 1)
		args := []string{
			"-Xmx512m", "-XX:+UseG1GC", "-cp", classPath, "org.apache.kafka.tools.ProducerPerformance",
			"--bootstrap-server", c.Address, "--topic", t.topics[0], "--throughput", "-1",
			"--num-records", fmt.Sprint(records), "--record-size", fmt.Sprint(javaRecordBytes),
		}
		if c.trustStore != "" {
			args = append(args, "--command-property", "security.protocol=SSL", "ssl.truststore.type=PEM",
				"ssl.truststore.location="+c.trustStore)
		}
		out, err := exec.CommandContext(ctx, "java", args...).CombinedOutput()
		if err != nil {
			return outcome{}, fmt.Errorf("kafka-producer-perf-test: %w: %s", err, out)
		}
		return parseJavaSummary(string(out), records)
	}
	return &load{partitions: []int{1}, run: run}, nil
}

var javaSummary = regexp.MustCompile(`(\d+) records sent, (\d+)[.,]\d+ records/sec .* (\d+) ms 50th, .* (\d+) ms 99th`)

// parseJavaSummary reads the tool's last line, and checks that all records were acknowledged.
func parseJavaSummary(output string, records int) (outcome, error) {
	match := javaSummary.FindStringSubmatch(output)
	if match == nil || match[1] != fmt.Sprint(records) {
		return outcome{}, fmt.Errorf("kafka-producer-perf-test has not sent %d records: %s", records, output)
	}
	number := func(group int) time.Duration {
		n, _ := strconv.Atoi(match[group]) // the pattern allows only digits
		return time.Duration(n)
	}
	return outcome{
		records:       float64(records),
		bytes:         float64(records) * javaRecordBytes,
		elapsed:       time.Duration(records) * time.Second / max(number(2), 1),
		hasLatency:    true,
		p50:           number(3) * time.Millisecond,
		p99:           number(4) * time.Millisecond,
		bytesProduced: int64(records) * javaRecordBytes,
	}, nil
}
