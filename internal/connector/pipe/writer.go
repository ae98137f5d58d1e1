package pipe

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/connector"
)

// A broker limits a batch after compression, and the client before. For a record that fits only compressed, the
// client's limit must be lifted, and the pipe then has to end each batch itself. That costs round trips, so it
// begins to do so at the first such record, with a new client.

var errLargeRecord = errors.New("a record fits its destination only if it is compressed")

const (
	bufferedBytesMax    = 32 << 20
	largeRecordBytesMax = bufferedBytesMax - 1<<20
)

var largeRecordCompressor = sync.OnceValue(func() kgo.Compressor {
	compressor, _ := kgo.DefaultCompressor(kgo.ZstdCompression()) // it fails only for an unknown codec
	return compressor
})

// fitsCompressed reports whether a batch with only r would be within a limit.
func fitsCompressed(r *kgo.Record, limit int) bool {
	if admin.RecordSize(r) > largeRecordBytesMax {
		return false
	}
	data := slices.Concat(r.Key, r.Value)
	for _, h := range r.Headers {
		data = append(append(data, h.Key...), h.Value...)
	}
	compressed, _ := largeRecordCompressor().Compress(new(bytes.Buffer), data)
	margin := limit / 50 // the batch has a few more bytes, which shift what the codec finds
	return admin.RecordSize(&kgo.Record{Value: compressed}) <= limit-margin
}

// writer produces to the destinations in one cluster.
type writer struct {
	all         []*destinations
	hideName    func(err error, topic string) error
	codec       kgo.CompressionCodec
	endsBatches bool // see errLargeRecord
}

func (p *Pipe) newWriter(all ...*destinations) writer {
	w := writer{all: all, hideName: p.options.hideComputedName, codec: p.options.Compression}
	if p.hasLargeRecords {
		w.codec = kgo.ZstdCompression()
		w.endsBatches = true
	}
	return w
}

func (w writer) options() []kgo.Opt {
	return []kgo.Opt{
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(w.codec),
		kgo.MaxBufferedBytes(bufferedBytesMax),
		kgo.ProducerBatchMaxBytesFn(func(topic string) int32 {
			if w.endsBatches {
				return bufferedBytesMax
			}
			return int32(w.batchBytesMax(topic))
		}),
	}
}

func (w writer) batchBytesMax(topic string) int {
	const least, most = 512, 16 << 20 // below what the client accepts for a request
	for _, ds := range w.all {
		if limit, ok := ds.limits.Load(topic); ok {
			return min(max(limit.(int), least), most)
		}
	}
	return batchBytesMax
}

// produce waits until all records are acknowledged. After an error, the client must be closed.
func (w writer) produce(ctx context.Context, client *kgo.Client, lists ...[]kgo.Record) error {
	failures := make(chan error, 1)
	note := func(r *kgo.Record, err error) {
		if err != nil {
			select {
			case failures <- w.hideName(explainProduceError(r.Topic, err), r.Topic):
			default:
			}
		}
	}
	flush := func() error {
		if err := client.Flush(ctx); err != nil {
			return &admin.Error{
				Message: fmt.Sprintf("the destination has not acknowledged the records within %v", deliveryTimeout),
				Hint:    "check it with: moldau cluster health",
			}
		}
		select {
		case err := <-failures:
			return err
		default:
			return nil
		}
	}
	buffered := batchSizes{}
	for _, records := range lists {
		for i := range records {
			r := &records[i]
			if w.endsBatches && buffered.beginsAnew(r, w.batchBytesMax(r.Topic)) {
				if err := flush(); err != nil {
					return err
				}
			}
			client.Produce(ctx, r, note)
		}
	}
	return flush()
}

type topicPartition struct {
	topic  string
	number int32
}

// batchSizes has the bytes since the last flush.
type batchSizes map[topicPartition]int

// beginsAnew adds r, and reports whether the records before it must be flushed first.
func (sizes batchSizes) beginsAnew(r *kgo.Record, limit int) bool {
	p, size := topicPartition{r.Topic, r.Partition}, admin.RecordSize(r)
	isFull := sizes[p] > 0 && sizes[p]+size > limit
	if isFull {
		clear(sizes)
	}
	sizes[p] += size
	return isFull
}

func explainProduceError(topic string, err error) error {
	isRefused := errors.Is(err, kerr.InvalidRecord) || errors.Is(err, kerr.InvalidTimestamp) ||
		errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.InvalidTopicException)
	if isRefused {
		return connector.Stopf("with DESCRIBE_CONFIGS on that topic, the pipe finds such a record beforehand",
			"the topic %s has rejected a record after the committed offsets: %v", topic, err)
	}
	return admin.TranslateFor(err, topic)
}
