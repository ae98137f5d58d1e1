package batchtest

import (
	"fmt"
	"testing"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// startPrefixScans scans a table of the topic in for each key of the topic other, up to the row b5.
func startPrefixScans(t *testing.T, cacheBytes int64, opts ...streams.ScanOption) textRun {
	b := streams.NewBuilder()
	rows := streams.TableSource(b, "in", serde.String, serde.Int64).Filter(func(string, int64) bool { return true })
	scan := func(c *valueContext, r valueRecord) error {
		for row, err := range rows.Open(c).Prefix(r.Key, opts...) {
			if err != nil || row.Key == "b5" {
				return err
			}
		}
		return nil
	}
	processWith(streams.Source(b, "other", serde.String, serde.Int64), scan, streams.WithStores(rows))
	r := newTextRun(t, 1)
	config := textConfig()
	config.CacheBytes = cacheBytes
	r.start(1, build(t, b).Plan(), config)
	r.sendEach("in", rowOf("b1", 10), rowOf("b5", 10))
	return r
}

// Each partition is in order, but one producer lags.
func TestScanIsLateOnlyForTheKeysThatItPasses(t *testing.T) {
	t.Parallel()
	reverse := []streams.ScanOption{streams.Reverse()}
	for _, c := range []struct {
		key  string
		opts []streams.ScanOption
		late int
	}{
		{key: "a"},
		{key: "b", late: 1},
		{key: "b5", late: 1},
		{key: "b6"},
		{key: "b4", opts: reverse},
		{key: "b5", opts: reverse, late: 1},
		{key: "b6", opts: reverse, late: 1},
		{key: "c", opts: reverse},
	} {
		t.Run(c.key+"/table lags", func(t *testing.T) {
			r := startPrefixScans(t, 0 /* cacheBytes */, c.opts...)
			r.sendEach("other", rowOf("b", 51))
			r.sendEach("in", rowOf(c.key, 40))
			r.expectLate(c.late)
		})
		for _, cacheBytes := range []int64{0, 1} {
			t.Run(c.key+"/stream lags", func(t *testing.T) {
				r := startPrefixScans(t, cacheBytes, c.opts...)
				r.sendEach("in", rowOf(c.key, 60))
				r.sendEach("other", rowOf("b", 51))
				r.expectLate(c.late)
			})
		}
	}
}

func TestScanThatMissesADeletedRowIsLate(t *testing.T) {
	t.Parallel()
	for _, isCommitted := range []bool{false, true} {
		r := startPrefixScans(t, 0 /* cacheBytes */)
		r.sendBatches("in", 1, event{"b1", newValue(60, 0)})
		if isCommitted {
			r.settle()
		}
		r.sendBatches("other", 2, rowOf("z", 61), rowOf("b", 51))
		r.settle()
		r.expectLate(1)
	}
}

func TestUpdateBehindAForgottenScanIsLate(t *testing.T) {
	t.Parallel()
	for _, restarts := range []bool{false, true} {
		r := startPrefixScans(t, 0 /* cacheBytes */)
		scans := []event{rowOf("b", 51)}
		for n := range 300 {
			scans = append(scans, rowOf(fmt.Sprint("z", n), 53))
		}
		r.sendBatches("other", len(scans), scans...)
		r.settle()
		if restarts {
			r.instances[0].restart()
		}
		r.sendEach("in", rowOf("b1", 40))
		r.expectLate(1)
	}
}
