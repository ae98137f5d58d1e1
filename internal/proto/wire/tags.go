package wire

import "github.com/twmb/franz-go/pkg/kmsg"

// This file lists all tagged fields that Moldau adds to Kafka's requests and responses. Their numbers
// lie far above Kafka's, which ignores them. The tags of stored records belong to their formats.

// The fields of DescribeCluster that carry the operations of package adminop. No other field may
// change what its request does.
const (
	OperationTag = 10000
	PayloadTag   = 10001 // the binary part of a response
)

// The fields that add data to the requests of clients.
const (
	// JournalTag of DescribeGroups requests and carries the coordinator's record of a group's recent
	// rebalances.
	JournalTag = 10000
	// quorumWaitTag of DescribeQuorum limits the wait for an active controller, because the request has
	// no timeout of its own. It holds milliseconds, as 4 bytes.
	quorumWaitTag = 10050
	// disconnectTimeoutTag of Heartbeat asks to remove the member soon after its connection has closed.
	// It holds milliseconds, as 4 bytes.
	disconnectTimeoutTag = 10080
	// OffsetsDigestTag of ListGroups holds a mirror's group patterns as JSON. In each group of the
	// response that matches, it holds the digest of its staterecord.GroupOffsets.
	OffsetsDigestTag = 10093
	// QueueStateTag of a group in DescribeShareGroupOffsets asks for its delivery state. In each
	// initialized partition of the response it holds a staterecord.ShareState.
	QueueStateTag = 10094
	// KeepLocksTag of ShareFetch is empty. In the request that opens a session, it says that the member
	// renews its locks every few seconds, and follows them to a new leader. In a response, it says that
	// the next leader will keep them.
	KeepLocksTag = 10095
	// LockTermsTag of a ShareFetch or ShareAcknowledge request with NoShareSession holds LockTerms as JSON.
	// It implies KeepLocksTag.
	LockTermsTag = 10096
	// JobTimeoutTag of a ShareFetch response tells a member with KeepLocksTag the lock duration of its
	// queue, which its own short locks do not show. It holds milliseconds, as 4 bytes.
	JobTimeoutTag = 10097
	// PostponeTag of a ShareFetch or ShareAcknowledge request says that the records which it releases are not at
	// fault. Their deliveries do not count, and they wait for its value: milliseconds, as 4 bytes.
	// In the response to a ShareFetch with KeepLocksTag, it is empty, and says that the broker knows this tag.
	PostponeTag = 10098
	// FailureTag of a ShareFetch or ShareAcknowledge request says why the records which it rejects or releases
	// have failed. It holds text for their dead letters.
	FailureTag = 10099
	// TombstonesTag of a partition in ListOffsets asks for a tombstone.Removed, and holds it in the response.
	// A Fetch response has it for a follower that may be affected.
	TombstonesTag = 10401
	// AllMechanismsTag of AlterUserScramCredentials is empty. The request may then name a user once for each
	// mechanism, and changes all of those credentials or none.
	AllMechanismsTag = 10100
)

// The fields that add data to the requests between nodes.
const (
	// removalsTag of a partition in a Fetch response tells a follower below which offset the leader's
	// log may lack tombstones.
	removalsTag = 10000
	// WrittenTag of a partition in a Fetch response tells a follower or a mirror by when its records had
	// been written, as 8 bytes. A mirror asks for it with an empty field in its request.
	WrittenTag = 10001
	// SettingsTag of BrokerRegistration holds a line "name=value" for each of the broker's static
	// settings that the controller needs.
	SettingsTag = 10000
	// SyncedLogsTag of BrokerRegistration holds controller.SyncedLogs.
	SyncedLogsTag = 10001
	// LogReportsTag of BrokerHeartbeat holds the controller.LogReport of some partitions.
	LogReportsTag = 10000
	// HealthTag of BrokerHeartbeat holds a health.Report, and in the response a health.Verdict.
	HealthTag = 10030
	// TimeTag of BrokerRegistration and BrokerHeartbeat holds a reading of the broker's clock, and in
	// the response a verdict. Times are INT64 Unix milliseconds.
	TimeTag = 10040
	// EnvelopeTag of Envelope holds the request's origin as JSON. In a response it holds a metadata
	// offset, as 8 bytes, that includes the request's change.
	EnvelopeTag = 10000
	// RepeatTag of an Envelope response means that the controller has lost its leadership without knowing
	// the outcome. In a request that is then sent again, it holds as JSON the IDs that the topics of a
	// DeleteTopics had at the first attempt.
	RepeatTag = 10051
)

// TaggedField returns the value of a tagged field that kmsg does not know, or nil.
func TaggedField(tags *kmsg.Tags, id uint32) (value []byte) {
	tags.Each(func(key uint32, v []byte) {
		if key == id {
			value = v
		}
	})
	return value
}
