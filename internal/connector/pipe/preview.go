package pipe

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/recordjson"
)

const previewResults = 10

// Preview is what a pipe would do with its next records.
type Preview struct {
	Read     int
	Results  [][]byte // the first ones, in the JSON form of records that are not written yet
	Failures []error  // the first ones
}

// Preview processes records until it has a few results. It writes and commits nothing.
func (p *Pipe) Preview(ctx context.Context) (*Preview, error) {
	p.hasLargeRecords = true
	c, err := p.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer c.close()
	t, err := p.newTransformer(ctx, c)
	if err != nil {
		return nil, err
	}
	starts, err := p.resolveRange(ctx, c.source)
	if err != nil {
		return nil, err
	}
	if _, err := p.checkDefinition(ctx, c.source, starts); err != nil {
		return nil, err
	}
	ends := p.stops
	if ends == nil {
		ends = starts.bounds.End
	}
	preview := &previewer{transformer: t, decoder: recordjson.Decoder{Schemas: t.outputs.schemas}}
	err = p.sample(ctx, c.source, starts.all, ends, func(r *kgo.Record) bool { return preview.add(ctx, r) })
	return &preview.Preview, errors.Join(err, preview.err)
}

type previewer struct {
	Preview
	transformer *transformer
	decoder     recordjson.Decoder // of the results
	err         error              // not the fault of a record
}

func (p *previewer) add(ctx context.Context, r *kgo.Record) (wantsMore bool) {
	p.Read++
	outputs, err := p.transformer.transform(ctx, nil, r, time.Now())
	if _, isRecords := errors.AsType[recordError](err); isRecords {
		p.Failures = append(p.Failures, atRecord(r, err))
	} else {
		p.err = err
	}
	for i := range outputs[:min(len(outputs), previewResults-len(p.Results))] {
		p.Results = append(p.Results, p.decoder.Decode(ctx, &outputs[i]).AppendUnwritten(nil))
	}
	return p.err == nil && len(p.Results) < previewResults && len(p.Failures) < previewResults
}
