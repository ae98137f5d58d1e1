package records

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/kit/humanize"
)

const (
	sampleRecords    = 3
	problemsShownMax = 20
)

// inputReport is the result of `produce --dry-run`.
type inputReport struct {
	Topic   string            `json:"topic"`
	Valid   int64             `json:"valid"`
	Invalid int64             `json:"invalid"`
	Sample  []json.RawMessage `json:"sample"` // the first valid records, as a consumer would decode them
}

// checkInput makes all records of source without producing them. Its error has the first problems.
func checkInput(ctx context.Context, c *command.CLI, source *recordSource) error {
	report := inputReport{Topic: source.topic, Sample: []json.RawMessage{}}
	encoder := source.input.encoder
	decoder := recordjson.Decoder{
		Key:         encoder.Key.Format,
		Value:       encoder.Value.Format,
		KeySchema:   encoder.Key.Schema,
		ValueSchema: encoder.Value.Schema,
		Schemas:     encoder.Schemas,
	}
	var problems problemList
	err := source.forEachChunk(ctx, func(lines []line) error {
		now := time.Now()
		for i := range lines {
			r := kgo.Record{}
			if err := source.makeRecord(ctx, &lines[i], now, &r); err != nil {
				report.Invalid++
				problems.add(err)
				if recordjson.IsRegistryFailure(err) {
					return errors.New("the check has stopped, because it cannot get a schema")
				}
				continue
			}
			report.Valid++
			if len(report.Sample) < sampleRecords {
				r.Topic = source.topic
				report.Sample = append(report.Sample, decoder.Decode(ctx, &r).AppendUnwritten(nil))
			}
		}
		return nil
	})
	return errors.Join(errors.Join(append(problems.shown, err)...), report.print(c))
}

func (r *inputReport) print(c *command.CLI) error {
	if c.Output == "json" {
		return json.NewEncoder(c.Stdout).Encode(r)
	}
	for _, record := range r.Sample {
		fmt.Fprintf(c.Stdout, "%s\n", record)
	}
	fmt.Fprintf(c.Stderr, "dry run: %s for %s, %s invalid\n",
		humanize.Plural(r.Valid, "valid record"), r.Topic, humanize.Count(r.Invalid))
	return nil
}

// problemList keeps the first errors, and each hint once.
type problemList struct {
	shown []error
	hints map[string]bool
}

func (l *problemList) add(err error) {
	if len(l.shown) == problemsShownMax {
		return
	}
	if hinted, ok := errors.AsType[*admin.Error](err); ok {
		if l.hints[hinted.Hint] {
			hinted.Hint = ""
		}
		if l.hints == nil {
			l.hints = map[string]bool{}
		}
		l.hints[hinted.Hint] = true
	}
	l.shown = append(l.shown, err)
}
