package admin

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// RecordRules is what a topic requires of its records. A broker rejects a whole batch for one record, while
// other partitions go on, so a writer that must stop at the first bad record checks these rules itself. The
// zero value allows everything.
type RecordRules struct {
	BatchBytesMax int // after compression; 0 if it is unknown

	needsKey bool
	// Timestamps may be this many milliseconds behind or ahead of the clock, if hasWindow.
	behindMax, aheadMax int64
	hasWindow           bool
}

// RecordRules returns the rules of a topic that was described with its authorized operations. It returns
// none if the user may not read them, or if they are unavailable.
func (cl *Client) RecordRules(ctx context.Context, topic kadm.TopicDetail) RecordRules {
	// A denied request would appear in the broker's audit log.
	if !slices.Contains(topic.AuthorizedOperations, kadm.OpDescribeConfigs) {
		return RecordRules{}
	}
	const (
		policyKey, bytesKey, typeKey = "cleanup.policy", "max.message.bytes", "message.timestamp.type"
		behindKey, aheadKey          = "message.timestamp.before.max.ms", "message.timestamp.after.max.ms"
	)
	ctx, cancel := context.WithTimeout(ctx, cl.allowForDistance(detailTimeout))
	defer cancel()
	// An error omits the topic.
	all, _ := cl.TopicConfigs(ctx, []string{topic.Topic}, policyKey, bytesKey, typeKey, behindKey, aheadKey)
	configs := all[topic.Topic]
	rules := RecordRules{needsKey: strings.Contains(configs[policyKey], "compact")}
	rules.BatchBytesMax, _ = strconv.Atoi(configs[bytesKey])
	var behindErr, aheadErr error
	rules.behindMax, behindErr = strconv.ParseInt(configs[behindKey], 10, 64)
	rules.aheadMax, aheadErr = strconv.ParseInt(configs[aheadKey], 10, 64)
	rules.hasWindow = configs[typeKey] == "CreateTime" && behindErr == nil && aheadErr == nil
	return rules
}

// IsCompacted reports whether the topic is known to be compacted.
func (rules *RecordRules) IsCompacted() bool { return rules.needsKey }

// Check returns why the broker would reject the key or the timestamp of r, or nil.
func (rules *RecordRules) Check(r *kgo.Record, now time.Time) error {
	if rules.needsKey && r.Key == nil {
		return &Error{Message: "the record has no key, but the topic is compacted", Hint: keyRequiredHint}
	}
	if !rules.hasWindow || r.Timestamp.IsZero() {
		return nil
	}
	switch ahead := r.Timestamp.UnixMilli() - now.UnixMilli(); {
	case ahead > rules.aheadMax:
		return timestampError(r, "in the future", "message.timestamp.after.max.ms", rules.aheadMax)
	case -ahead > rules.behindMax:
		return timestampError(r, "in the past", "message.timestamp.before.max.ms", rules.behindMax)
	}
	return nil
}

func timestampError(r *kgo.Record, direction, key string, millis int64) error {
	return &Error{
		Message: fmt.Sprintf("the timestamp %s is more than %v %s",
			r.Timestamp.UTC().Format(time.RFC3339), time.Duration(millis)*time.Millisecond, direction),
		Hint: "correct the timestamp or its zone, or raise the topic's " + key,
	}
}

// RecordSize estimates the size in bytes of a batch that contains only r.
func RecordSize(r *kgo.Record) int {
	const batchHeader = 61  // of a v2 batch
	const recordFields = 10 // roughly: the attributes, and the varints for lengths and deltas
	size := batchHeader + recordFields + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		size += len(h.Key) + len(h.Value) + 2 // and a byte for each length
	}
	return size
}
