package wire

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	var quorum kmsg.DescribeQuorumRequest
	SetQuorumWait(&quorum, time.Minute)
	var heartbeat kmsg.HeartbeatRequest
	SetDisconnectTimeout(&heartbeat, time.Minute)
	var fetch FetchResponse
	fetch.partitionTags(&FetchResult{CompactionRemovals: *golden.Sample[CompactionRemovals]()})
	var written FetchResponse
	written.partitionTags(&FetchResult{Written: 1_800_000_000_000})
	var shareFetch appender
	shareFetch.shareFetchTags(&ShareFetchResponse{KeepsLocks: true, JobTimeoutMs: 60_000})
	golden.Check(t, golden.Encodings{
		"Hello":                          golden.Sample[HelloMessage]().AppendTo(nil),
		"WakeFetch":                      golden.Sample[WakeFetchRequest]().AppendTo(nil),
		"VerifyLog":                      golden.Sample[VerifyLogRequest]().AppendTo(nil),
		"WriteDeadLetters request":       golden.Sample[DeadLettersRequest]().AppendTo(nil),
		"WriteDeadLetters response":      golden.Sample[DeadLettersResponse]().AppendTo(nil),
		"AdmitKerberosLogin responses":   []byte(LoginAdmitted + " " + LoginReplayed),
		"PrivateRequest":                 golden.Sample[PrivateRequest]().AppendTo(nil),
		"PrivateResponse":                golden.Sample[PrivateResponse]().AppendTo(nil),
		"LockTermsTag":                   golden.JSON[LockTerms](),
		"quorumWaitTag":                  TaggedField(&quorum.UnknownTags, quorumWaitTag),
		"disconnectTimeoutTag":           TaggedField(&heartbeat.UnknownTags, disconnectTimeoutTag),
		"WrittenTag":                     written.buf,
		"removalsTag":                    fetch.buf,
		"KeepLocksTag and JobTimeoutTag": shareFetch.buf,
		"DescribeNode payload":           golden.JSON[NodeReport](),
	})
}
