package admin

import (
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// Error is an error worded for the user, with an optional hint on how to fix it.
type Error struct {
	Message string
	Hint    string // empty if there is no known remedy
	Err     error  // the cause, for errors.Is and As; may be nil
}

func (e *Error) Error() string { return e.Message }

func (e *Error) Unwrap() error { return e.Err }

// Translate is TranslateError for an error that concerns no topic and has no message from a broker.
func Translate(err error) error { return TranslateFor(err, "" /* topic */) }

// TranslateFor is TranslateError for an error that has no message from a broker.
func TranslateFor(err error, topic string) error { return TranslateError(err, topic, noMessage) }

const noMessage = ""

// TranslateError converts a Kafka or network error into an Error. topic names the affected
// topic, and message is the error message from the broker's response; either may be empty. Nil,
// unrecognized errors and errors that already wrap an Error are returned unchanged.
func TranslateError(err error, topic, message string) error {
	if err == nil {
		return nil
	}
	var translated *Error
	if errors.As(err, &translated) {
		return err
	}
	if shards, ok := err.(*kadm.ShardErrors); ok { // its own text is about the client's inner workings
		first := TranslateError(shards.Errs[0].Err, topic, message)
		described := &Error{Message: first.Error(), Err: err}
		if hinted, ok := errors.AsType[*Error](first); ok {
			described.Hint = hinted.Hint
		}
		return described
	}
	// Two errors of the client are unexported, so they are recognized by their text.
	if err.Error() == unknownBroker {
		return &Error{
			Message: "the broker is down, or its ID does not exist in the cluster",
			Hint:    "list brokers with: moldau cluster info",
			Err:     err,
		}
	}
	if strings.HasPrefix(err.Error(), connectionDied) {
		return &Error{
			Message: "the connection closed before the broker responded",
			Hint:    "check the broker with: moldau cluster info",
			Err:     err,
		}
	}
	if errors.As(err, new(*kgo.ErrFirstReadEOF)) { // its text blames the client's settings
		return &Error{
			Message: "the connection closed before the broker responded",
			Hint: "check the broker with: moldau cluster info; " +
				"if it is running, check the TLS and SASL settings of its advertised listener",
			Err: err,
		}
	}
	var kafkaErr *kerr.Error
	if !errors.As(err, &kafkaErr) {
		return translateNetError(err) // dial errors and timeouts
	}
	wording, known := errorTexts[errcode.Code(kafkaErr.Code)]
	hint := hintFor(errcode.Code(kafkaErr.Code), message)
	// A hint that names the topic is useless without one.
	if topic == "" && strings.Contains(hint, "%s") {
		hint = "check the cluster with: moldau cluster health"
	}
	hint = strings.ReplaceAll(hint, "%s", humanize.ShellWord(topic))
	if resource, isDenied := deniedResources[errcode.Code(kafkaErr.Code)]; isDenied {
		name := topic
		if resource == access.Group { // GroupError adds its name
			name = ""
		}
		hint = missingPermissionHint(resource, name)
	}
	text := ""
	switch {
	case known && topic == "":
		text = withoutTopicName(wording.message)
	case known && strings.Contains(wording.message, "%s"):
		text = fmt.Sprintf(wording.message, topic)
	case known:
		text = wording.message
	default:
		text = topicPrefix(topic) + strings.TrimSuffix(kafkaErr.Description, ".")
	}
	message = strings.TrimSuffix(message, ".")
	// A broker often sends only the standard description of the code, which adds nothing.
	if message != "" && message != strings.TrimSuffix(kafkaErr.Description, ".") {
		text += ": " + message
	}
	return &Error{
		Message: fmt.Sprintf("%s (%s)", text, kafkaErr.Message),
		Hint:    hint,
		Err:     err,
	}
}

// errorText is the message and the hint for a Kafka error code. In both, %s stands for the topic or
// other resource name. The hint of a denial is missingPermissionHint.
type errorText struct{ message, hint string }

var errorTexts = map[errcode.Code]errorText{
	errcode.UnknownTopicOrPartition: {"topic %s does not exist",
		"if it was deleted, see 'moldau topic list --deleted'; list topics with: moldau topic list"},
	errcode.TopicAlreadyExists: {"topic %s already exists",
		"inspect it with: moldau topic describe %s (use --if-not-exists to ignore this error)"},
	errcode.InvalidTopicException: {"invalid topic name %s",
		"use 1 to 249 characters from a-z A-Z 0-9 . _ -, and no other spelling of an existing topic"},
	errcode.InvalidPartitions: {"invalid partition count for topic %s",
		"a topic needs at least 1 partition, and the count can only be increased"},
	errcode.InvalidReplicationFactor: {"invalid replication factor for topic %s",
		"it cannot exceed the number of brokers; see: moldau cluster info"},
	errcode.InvalidConfig: {"invalid config for topic %s",
		"list valid keys and values with: moldau config docs"},
	errcode.InvalidReplicaAssignment: {"invalid replica assignment for topic %s",
		"list brokers with: moldau cluster info"},
	errcode.PolicyViolation: {"the request for topic %s violates a cluster policy",
		"if it is mirrored, it is read-only until it is promoted; see: moldau mirror list"},
	errcode.TopicDeletionDisabled: {"cannot delete topic %s: topic deletion is disabled",
		"set delete.topic.enable=true on the brokers"},
	errcode.TopicAuthorizationFailed:   {"not authorized to access topic %s", ""},
	errcode.ClusterAuthorizationFailed: {"not authorized to perform this cluster operation", ""},
	errcode.MessageTooLarge: {"record exceeds the maximum message size of topic %s",
		"raise the limit with: moldau topic alter %s -c max.message.bytes=…"},
	errcode.RecordListTooLarge: {"batch exceeds the segment size of topic %s",
		"send smaller batches, or raise segment.bytes of %s"},
	errcode.NotEnoughReplicas: {"topic %s has fewer in-sync replicas than min.insync.replicas",
		"check the ISR with: moldau topic describe %s"},
	errcode.NotEnoughReplicasAfterAppend: {
		"the record was written, but topic %s has fewer in-sync replicas than min.insync.replicas",
		"check the ISR with: moldau topic describe %s"},
	errcode.LeaderNotAvailable: {"a partition of topic %s has no leader",
		"check the leaders with: moldau topic describe %s"},
	errcode.OffsetOutOfRange: {"offset is out of range for topic %s",
		"show the valid range with: moldau topic describe %s"},
	errcode.UnsupportedVersion: {"the broker does not support this request version",
		"check its version with: moldau cluster info"},
	errcode.UnsupportedCompressionType: {"topic %s does not support this compression type",
		"choose another codec with --compression"},
	errcode.InvalidTimestamp: {"record timestamp is out of range for topic %s",
		"check message.timestamp.before.max.ms and message.timestamp.after.max.ms of %s"},
	errcode.InvalidRecord: {"topic %s rejected the record", ""},
	errcode.CorruptMessage: {"the broker received a corrupt batch for topic %s",
		"retry; if the error persists, check the network path to the broker for data corruption"},
	errcode.KafkaStorageError: {"broker storage error on topic %s", "check the broker logs"},
	errcode.RequestTimedOut:   {"request for topic %s timed out", "check the cluster with: moldau cluster health"},
	errcode.GroupIDNotFound:   {"the group does not exist", "list groups with: moldau group list"},
	errcode.NonEmptyGroup: {"the group has active members",
		"stop its consumers first; list them with: moldau group describe NAME"},
	errcode.UnknownMemberID: {"cannot set offsets while the group has active members",
		"stop its consumers first; list them with: moldau group describe NAME"},
	errcode.GroupSubscribedToTopic: {"the group is still subscribed to topic %s",
		"stop its consumers first; list them with: moldau group describe NAME"},
	errcode.GroupAuthorizationFailed:           {"not authorized to access the group", ""},
	errcode.InvalidGroupID:                     {"the group ID must not be empty", ""},
	errcode.TransactionalIDAuthorizationFailed: {"not authorized to access the transactional ID %s", ""},
	errcode.TransactionalIDNotFound: {"transactional ID %s does not exist",
		"list transactional IDs with: moldau txn list"},
	errcode.CoordinatorNotAvailable: {"the group coordinator is not available",
		"retry later; if the error persists, check the broker logs and /healthz"},
	errcode.NotCoordinator: {"the broker is not currently the group's coordinator",
		"retry later; if the error persists, check the broker logs and /healthz"},
	errcode.ThrottlingQuotaExceeded: {"request quota exceeded for topic %s", "retry later"},
}

// unknownBroker is the text of kgo's unexported error for a broker ID that is not in the metadata.
const unknownBroker = "unknown broker"

// connectionDied starts the text of another unexported error of kgo. Its text promises a retry, but
// a caller only sees it after the last retry.
const connectionDied = "the broker connection has died"

// hintFor returns the hint for an error code. For codes with several causes, the broker's message
// selects the hint.
func hintFor(code errcode.Code, message string) string {
	switch {
	case code == errcode.InvalidTopicException && strings.Contains(message, "letter case"):
		return "use the existing topic, or a name that differs by more than its letter case"
	case code == errcode.InvalidTopicException &&
		(strings.Contains(message, "collide") || strings.Contains(message, "'.' and '_'")):
		return "choose a name that differs from existing topics by more than '.' and '_'"
	case code == errcode.PolicyViolation && strings.Contains(message, config.ProtectedKey):
		return unprotectHint
	case code == errcode.PolicyViolation && strings.Contains(message, "keeps its own state"):
		return "leave the cleanup policy of this topic as it is"
	case code == errcode.PolicyViolation && strings.Contains(message, "smaller requests"):
		return "name fewer at a time; a topic that needs more partitions can get them in steps with: moldau topic alter"
	case code == errcode.InvalidRecord && strings.Contains(message, "schema"):
		return "a topic with schema validation requires a schema of its subject; see: moldau schema list"
	case code == errcode.InvalidRecord && strings.Contains(strings.ToLower(message), "key"):
		return keyRequiredHint
	}
	return errorTexts[code].hint
}

// keyRequiredHint is the hint for a record that was rejected because it has no key.
const keyRequiredHint = "compacted topics require a key; use --key, --key-separator or --key-from"

// withoutTopicName words the message of an errorText for a request that concerns no single topic.
func withoutTopicName(message string) string {
	return strings.NewReplacer(" for topic %s", "", "topic %s", "a topic", " %s", "").Replace(message)
}

func topicPrefix(topic string) string {
	if topic == "" {
		return ""
	}
	return "topic " + topic + ": "
}

// GroupError translates err and prefixes it with the group name, preserving the hint.
func GroupError(name string, err error) error {
	err = Translate(err)
	wrapped := &Error{Message: fmt.Sprintf("group %s: %v", name, err), Err: err}
	var inner *Error
	if errors.As(err, &inner) {
		wrapped.Hint = strings.Replace(inner.Hint, "describe NAME", "describe "+humanize.ShellWord(name), 1)
	}
	if errors.Is(err, kerr.GroupAuthorizationFailed) {
		wrapped.Hint = missingPermissionHint(access.Group, name)
	}
	return wrapped
}
