package start

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/bench/subject"
)

// measureDev measures what a test waits for: the time from the start of `moldau dev` until a new
// group has read a record from a new topic.
func measureDev(ctx context.Context, o *options, dir string, metrics *subject.Metrics) error {
	fmt.Fprintln(os.Stderr, "starting moldau dev")
	binaries := o.binaries()
	times := make([][]float64, len(binaries))
	for range o.Reps {
		for i, binary := range binaries {
			took, err := timeFirstRecord(ctx, binary, dir)
			if err != nil {
				return fmt.Errorf("%s dev: %w", binary, err)
			}
			times[i] = append(times[i], ms(took))
		}
	}
	const name = "dev: start to a group's first record"
	metrics.AtMost(500, name, subject.Median(times[0]), "ms")
	if o.baseline != "" {
		metrics.Add(name+", baseline", subject.Median(times[1]), "ms")
		metrics.Add(name+", ratio", subject.Median(times[0])/subject.Median(times[1]), "")
	}
	return nil
}

func timeFirstRecord(ctx context.Context, binary, dir string) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	command := exec.CommandContext(ctx, binary, "dev", "--brokers=1", "--port=0", "--output=json")
	command.Env = append(os.Environ(), "TMPDIR="+dir)
	command.Stderr = os.Stderr
	stdout, err := command.StdoutPipe()
	if err != nil {
		return 0, err
	}
	started := time.Now()
	broker, err := subject.Run(command)
	if err != nil {
		return 0, err
	}
	defer broker.Stop()
	var ready struct{ Bootstrap []string }
	if err := json.NewDecoder(stdout).Decode(&ready); err != nil {
		return 0, fmt.Errorf("read the addresses: %w", err)
	}
	seeds := kgo.SeedBrokers(ready.Bootstrap...)
	producer, err := kgo.NewClient(seeds, kgo.AllowAutoTopicCreation(), kgo.DefaultProduceTopic("orders"))
	if err != nil {
		return 0, err
	}
	defer producer.Close()
	if err := producer.ProduceSync(ctx, kgo.StringRecord("2 lamps")).FirstErr(); err != nil {
		return 0, err
	}
	consumer, err := kgo.NewClient(seeds, kgo.ConsumerGroup("test"), kgo.ConsumeTopics("orders"))
	if err != nil {
		return 0, err
	}
	defer consumer.Close()
	for {
		fetches := consumer.PollFetches(ctx)
		if fetches.NumRecords() > 0 || fetches.Err() != nil {
			return time.Since(started), fetches.Err()
		}
	}
}
