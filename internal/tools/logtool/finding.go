package logtool

import (
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Finding is a problem found by verification.
type Finding struct {
	Kind Kind   `json:"kind"`
	File string `json:"file"`
	// From and To are the affected byte range in File. Offset is the first lost offset, and Next
	// the first readable offset after it. Each is -1 if it does not apply.
	From        int64         `json:"from"`
	To          int64         `json:"to"`
	Offset      moldau.Offset `json:"offset"`
	Next        moldau.Offset `json:"next"`
	Description string        `json:"description"`

	epoch ident.LeaderEpoch // of the preceding batch
}

// Kind classifies a Finding and determines how it can be repaired.
type Kind string

// The kinds of findings in one log. The first group means that records are lost or unreadable.
const (
	CorruptData  Kind = "corrupt data"  // data that is not a valid batch
	MissingEnd   Kind = "missing end"   // the log ends before its recovery point
	MissingStart Kind = "missing start" // the log begins above its checkpointed start offset
	Gap          Kind = "gap"           // a segment ends before the next one begins
	// Unreadable is a batch with a valid CRC whose records cannot be decoded.
	Unreadable Kind = "unreadable batch"

	// BadMaxTimestamp is a segment with batches whose header misstates the highest timestamp.
	BadMaxTimestamp Kind = "max timestamp"

	BadIndex    Kind = "index" // offset or time index
	BadTxnIndex Kind = "transaction index"
	BadSnapshot Kind = "snapshot" // producer state snapshot
	BadEpochs   Kind = "leader epochs"
	BadTopicID  Kind = "topic id" // partition.metadata

	TornTail      Kind = "torn tail"      // an incomplete write, which recovery truncates
	TemporaryFile Kind = "temporary file" // a temporary file, which the broker cleans up
)

// The kinds of findings that concern the log directory.
const (
	BadIdentity   Kind = "identity"       // meta.properties
	BadManifest   Kind = "manifest"       // moldau.manifest, the list of the directory's partitions
	BadCheckpoint Kind = "checkpoint"     // an offset checkpoint file
	LostPartition Kind = "lost partition" // in the manifest, but its directory is missing
	BadMetadata   Kind = "metadata"       // a file or an entry of the metadata log
)

// IsDataLoss reports whether findings of this kind mean that records are lost or unreadable.
func (k Kind) IsDataLoss() bool {
	return k == CorruptData || k == MissingEnd || k == MissingStart || k == Gap || k == Unreadable
}

// IsHarmless reports whether the broker handles findings of this kind at startup.
func (k Kind) IsHarmless() bool { return k == TornTail || k == TemporaryFile }

// Severity classifies a finding.
type Severity string

// Severities, from worst to least.
const (
	Lost       Severity = "lost"   // records or other irreplaceable data are unreadable
	Repairable Severity = "repair" // the file can be rebuilt from other files
	Harmless   Severity = "benign" // the next broker start fixes it
)

// SeverityOf returns the severity of findings of kind k.
func SeverityOf(k Kind) Severity {
	switch {
	case k.IsDataLoss(), k == LostPartition, k == BadMetadata, k == BadIdentity, k == BadManifest:
		return Lost
	case k.IsHarmless():
		return Harmless
	}
	return Repairable
}

// Advice returns the recommended remedy for findings of kind k in the log dir.
func Advice(k Kind, dir string) string {
	switch {
	case strings.HasSuffix(dir, metadataDir) && k.IsDataLoss(), k == BadMetadata:
		return "if other nodes have an active controller, move the metadata log elsewhere to fetch it from them; " +
			"only otherwise restore the file from a copy, or run moldau log repair --truncate " +
			"to discard everything after the corruption"
	case k.IsDataLoss():
		return "restore the file from a copy, or run moldau log repair with --truncate or --skip-corrupt"
	case k == LostPartition:
		return "restore the directory, or delete the topic"
	case k == BadIdentity:
		return "restore the file from a copy; the broker's startup log messages show the cluster and node IDs"
	case k == BadManifest:
		return "restore the file from a copy"
	case k == BadTopicID:
		return "moldau log repair rewrites it from the manifest"
	case k == BadMaxTimestamp:
		return "moldau log repair corrects the batch headers"
	case k == BadCheckpoint:
		return "remove the file; the next start then recovers more of each log"
	case k.IsHarmless():
		return "no action needed: the next start fixes it"
	}
	return "moldau log repair rebuilds it"
}
