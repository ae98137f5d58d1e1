package taskrunner

import (
	"errors"
	"fmt"
)

// Config.OnFailure can skip a record of a stream on its way through a repartition topic, as it can anywhere
// else. The other internal topics must lose nothing; see Source.Lossless:
//   - The operator behind a detour would have got the record without that detour.
//   - A table or a view would stay wrong without a message between its operators: a change of a grouped
//     table, a subscription or a response of a foreign-key join, or a marker.
//
// For changelogs, see checkChangelogRejection, and for lane positions, saveLanePositions.

// ErrInternalLoss means that a record cannot pass a lossless topic unchanged, because of its serde or because
// a broker rejects it. Such a record is never skipped.
var ErrInternalLoss = errors.New("an internal topic would change or lose a record")

// DecodeLossless calls decode for a record of a lossless topic. A failure other than a temporary one is an
// ErrInternalLoss.
func DecodeLossless(decode func() error) error {
	err := Try(decode)
	if err == nil || isTemporary(err) {
		return err
	}
	return fmt.Errorf("%w: %w; use a serde that decodes what was written, or, if the serde has changed, pause the "+
		"producers and let the previous version process all input", ErrInternalLoss, err)
}

// losslessRejectionError wraps err, which says why a broker has rejected a record for the topic of source.
func losslessRejectionError(err error, source *Source) error {
	remedy := "raise max.message.bytes, or the limit that the record exceeds, with Config.TopicConfigs"
	if source.Flow.IsDetour { // the other topics cannot be avoided
		remedy += ", or put Repartition before the operator to skip such records, or set Config.ArrivalOrder"
	}
	return fmt.Errorf("%w: %w; %s", ErrInternalLoss, err, remedy)
}
