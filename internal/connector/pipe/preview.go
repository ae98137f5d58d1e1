package pipe

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
)

const (
	previewResults = 10
	previewReadMax = 100_000
)

// Preview is what a pipe would do with its next records.
type Preview struct {
	Read     int
	Results  [][]byte // the first ones, in the JSON form of records that are not written yet
	Failures []error  // the first ones
}

// Preview processes records until it has a few results. It writes and commits nothing.
func (p *Pipe) Preview(ctx context.Context) (*Preview, error) {
	c, err := p.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer c.close()
	t, err := p.newTransformer(ctx, c)
	if err != nil {
		return nil, err
	}
	if p.options.Until == nil {
		p.options.Until = &admin.Position{Kind: admin.PositionEnd}
	}
	starts, err := p.resolveRange(ctx, c.source)
	if err != nil {
		return nil, err
	}
	next := starts.all
	client, err := kgo.NewClient(slices.Concat(c.source.Kafka.Opts(), fetchOptions())...)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	client.AddConsumePartitions(next.ToConsumeOffsets())
	preview := &previewer{pipe: p, transformer: t, next: next, decoder: recordjson.Decoder{Schemas: t.outputs.schemas}}
	for !preview.isComplete() {
		fetches, err := p.poll(ctx, client)
		if err != nil {
			return nil, err
		}
		read := preview.Read
		if err := preview.add(ctx, fetches); err != nil {
			return nil, err
		}
		if preview.Read == read {
			if isDone, err := isExhausted(ctx, c.source, next, p.stops); isDone || err != nil {
				return &preview.Preview, err
			}
		}
	}
	return &preview.Preview, nil
}

type previewer struct {
	Preview
	pipe        *Pipe
	transformer *transformer
	next        admin.Offsets
	decoder     recordjson.Decoder // of the results
}

func (p *previewer) isComplete() bool {
	return len(p.Results) >= previewResults || len(p.Failures) >= previewResults || p.Read >= previewReadMax
}

func (p *previewer) add(ctx context.Context, fetches kgo.Fetches) error {
	for r := range fetches.RecordsAll() {
		if p.isComplete() || r.Offset >= p.pipe.stops[r.Topic][r.Partition] {
			continue
		}
		p.next.Set(r.Topic, r.Partition, r.Offset+1)
		if r.Attrs.IsControl() {
			continue
		}
		p.Read++
		outputs, err := p.transformer.transform(ctx, nil, r, time.Now())
		if _, isRecords := errors.AsType[recordError](err); isRecords {
			p.Failures = append(p.Failures, atRecord(r, err))
		} else if err != nil {
			return err
		}
		for i := range outputs[:min(len(outputs), previewResults-len(p.Results))] {
			p.Results = append(p.Results, p.decoder.Decode(ctx, &outputs[i]).AppendUnwritten(nil))
		}
	}
	return ctx.Err()
}
