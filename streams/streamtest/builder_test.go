package streamtest_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

func TestBuildErrorInFileWithPercentSign(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	readTwice(b)
	_, err := b.Build()
	if !strings.Contains(fmt.Sprint(err), "100%s.go:3: topic in already has a source") {
		t.Errorf("got the error %v", err)
	}
}

//line 100%s.go:1
func readTwice(b *streams.Builder) {
	streams.Source(b, "in", serde.String, serde.String)
	streams.Source(b, "in", serde.String, serde.String)
}
