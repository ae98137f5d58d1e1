package mirrortask

import "github.com/moldau/moldau/internal/core/metadata"

// The stop reasons of a detached topic, which no longer follows a topic of the source. It stays
// until an operator deletes it, and does not hold up the other topics of its mirror. The
// metadata stores these codes.
const (
	SourceDeleted   = "source-deleted"
	SourceRecreated = "source-recreated"
	Excluded        = "excluded"
)

// IsDetached reports whether a stop reason is that of a detached topic.
func IsDetached(reason string) bool {
	return reason == SourceDeleted || reason == Excluded || reason == SourceRecreated
}

// MayExpire reports whether a copy still keeps all records of a topic that the source has deleted, although no
// snapshot needs them.
func MayExpire(m *metadata.TopicMirror) bool {
	isDeleted := m.Stopped == SourceDeleted || m.Stopped == SourceRecreated
	return isDeleted && !m.Expires && m.Snapshot == nil
}

// DescribeReason returns the message for a stop reason. A reason that is not a code is a message already.
func DescribeReason(reason string) string {
	switch reason {
	case SourceDeleted:
		return "the source has deleted the topic"
	case SourceRecreated:
		return "the source has recreated the topic"
	case Excluded:
		return "the mirror's patterns exclude the topic"
	}
	return reason
}
