package batchtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
)

func TestBuildChecksLookupsBehindASort(t *testing.T) {
	t.Parallel()
	count := func(s valueStream) valueTable { return s.GroupByKey().Count() }
	for name, test := range map[string]struct {
		inputs func(sorted, other valueStream) (valueStream, valueTable)
		want   string // a part of the error, if any
	}{
		"same sort": {
			inputs: func(s, _ valueStream) (valueStream, valueTable) { return s, count(s) },
		},
		"repartitioned table": {
			inputs: func(s, _ valueStream) (valueStream, valueTable) { return s, count(byPayee(s)) },
			want:   "would find wrong rows",
		},
		"repartitioned stream": {
			inputs: func(s, _ valueStream) (valueStream, valueTable) {
				return byPayee(inProcessor(s, "check")), count(s)
			},
			want: "would find wrong rows",
		},
		"table with unsorted input": {
			inputs: func(s, other valueStream) (valueStream, valueTable) {
				return s, streams.JoinTables(count(s), count(other), pair)
			},
			want: "would find wrong rows",
		},
		"stream with unsorted input": {
			inputs: func(s, other valueStream) (valueStream, valueTable) {
				return inProcessor(s, "check").Merge(other), count(s)
			},
			want: "would find wrong rows",
		},
		"only the table is sorted": {
			inputs: func(s, other valueStream) (valueStream, valueTable) { return other, count(s) },
			want:   "would miss the rows",
		},
		"table is sorted again": {
			inputs: func(s, _ valueStream) (valueStream, valueTable) { return s, count(byPayee(s).SortByTime()) },
			want:   "would miss the rows",
		},
		"stream is sorted again": {
			inputs: func(s, _ valueStream) (valueStream, valueTable) { return byPayee(s).SortByTime(), count(s) },
			want:   "would find later rows",
		},
		"stream is sorted again for a versioned table": {
			inputs: func(s, _ valueStream) (valueStream, valueTable) {
				return byPayee(s).SortByTime(), s.ToTable(streams.Versioned(time.Hour))
			},
		},
	} {
		for _, reader := range []string{"join", "processor"} {
			in := newLoopInput(1, 0)
			s, table := test.inputs(in.stream().SortByTime(), in.stream().Stream)
			if reader == "join" {
				enrich(s, table)
			} else {
				processWith(s, forwardValue, streams.WithStores(table))
			}
			_, err := in.b.Build()
			isUnexpected := err != nil && test.want == ""
			if isUnexpected || !strings.Contains(fmt.Sprint(err), test.want) {
				t.Errorf("%s, %s: got the error %v, want %q", name, reader, err, test.want)
			}
		}
	}
}
