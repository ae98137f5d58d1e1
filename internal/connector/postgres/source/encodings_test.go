package source

import (
	"fmt"
	"testing"

	"github.com/moldau/moldau/internal/connector/postgres"
	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	golden.Check(t, golden.Encodings{
		positionKey:                  golden.JSON[position](),
		postgres.TableKeyPrefix:      golden.JSON[table](),
		resyncKeyPrefix:              golden.JSON[ResyncOptions](),
		dismissalKeyPrefix:           []byte(dismissalValue),
		"harmless warnings":          fmt.Appendf(nil, "%q", []string{causeSkippedCopy, causeOmittedValues, causeDeletedRecords, causeOtherProducer}),
		"warnings of removed rows":   fmt.Appendf(nil, "%q", []string{causeDropped, causeTruncated}),
		"version with escaped names": fmt.Append(nil, escapedNamesVersion),
		"version and phases":         fmt.Append(nil, firstVersion, []phase{phaseCopying, phaseStreaming, phaseResyncing}),
	})
}
