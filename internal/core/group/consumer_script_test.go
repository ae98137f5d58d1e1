package group

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/assignor"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// This file holds the script commands and output formatting for consumer groups.

// setTopic creates or expands a topic in the cluster metadata, or deletes it if partitions is 0.
func (h *harness) setTopic(name string, partitions int) {
	var recs []staterecord.Record
	t := h.cluster.Topic(name)
	switch {
	case t == nil:
		id := ident.TopicID{15: byte(h.cluster.Offset() + 2)}
		recs = append(recs, &staterecord.Topic{Name: name, ID: id, CreatedMs: h.now.UnixMilli()})
		for p := range partitions {
			recs = append(recs, &staterecord.Partition{Partition: int32(p), TopicID: id})
		}
	case partitions == 0:
		recs = append(recs, &staterecord.RemoveTopic{TopicID: t.ID})
	default:
		for p := len(t.Partitions); p < partitions; p++ {
			recs = append(recs, &staterecord.Partition{Partition: int32(p), TopicID: t.ID})
		}
	}
	h.cluster, _ = h.cluster.Apply(h.cluster.Offset()+1, 1, recs)
}

func (h *harness) topicID(name string) ident.TopicID {
	if t := h.cluster.Topic(name); t != nil {
		return t.ID
	}
	return ident.TopicID{}
}

func (h *harness) consumerHeartbeat(w commandArgs, to rsm.Ticket) Output {
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group = w.positional[1]
	req.MemberID = memberID(w.positional[2])
	req.MemberEpoch = int32(w.number(w.positional[3]))
	req.InstanceID = w.instance()
	text := func(key string) *string {
		if v, ok := w.keys[key]; ok {
			return &v
		}
		return nil
	}
	req.SubscribedTopicRegex, req.ServerAssignor = text("regex"), text("assignor")
	if topics := text("topics"); topics != nil {
		req.SubscribedTopicNames = strings.FieldsFunc(*topics, func(c rune) bool { return c == ',' })
		if req.SubscribedTopicNames == nil {
			req.SubscribedTopicNames = []string{}
		}
	}
	if owned := text("owned"); owned != nil || req.MemberEpoch == 0 {
		req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		for _, word := range strings.FieldsFunc(deref(owned), func(c rune) bool { return c == ',' }) {
			at := w.partition(word)
			req.Topics = append(req.Topics, kmsg.ConsumerGroupHeartbeatRequestTopic{
				TopicID:    h.topicID(at.Topic),
				Partitions: []int32{at.Partition},
			})
		}
	}
	if req.MemberEpoch == 0 || w.keys["rebalance"] != "" {
		req.RebalanceTimeoutMillis = w.millis("rebalance", time.Minute)
	}
	h.ids++
	b := &Heartbeat{
		Request:     req,
		Client:      Client{"c", "/host"},
		CanDescribe: canDescribe,
		NewMemberID: "generated-" + strconv.Itoa(h.ids),
	}
	if expression := deref(req.SubscribedTopicRegex); expression != "" && w.keys["slow"] == "" {
		b.Regex = h.resolveRegex(expression)
	}
	return h.m.ConsumerHeartbeat(h.now, to, b)
}

func canDescribe(topic string) bool { return !strings.HasPrefix(topic, "secret") }

// resolveRegex matches an expression against the topics, as the broker would.
func (h *harness) resolveRegex(expression string) *RegexResult {
	r := &RegexResult{Expression: expression, AsOf: h.cluster.Offset()}
	re, err := regexp.Compile(expression)
	r.Err = err
	if err != nil {
		return r
	}
	re.Longest()
	for t := range h.cluster.Topics() {
		if re.FindString(t.Name) == t.Name && canDescribe(t.Name) {
			r.Topics = append(r.Topics, t.Name)
		}
	}
	return r
}

// subscription encodes text that starts with "@" as consumer protocol metadata. Other text is used
// verbatim.
func (ca commandArgs) subscription(text string) []byte {
	list, consumer := strings.CutPrefix(text, "@")
	if !consumer {
		return []byte(text)
	}
	topics, owned, _ := strings.Cut(list, "/")
	m := kmsg.NewConsumerMemberMetadata()
	m.Version, m.Topics = 1, strings.Split(topics, "+")
	for _, word := range strings.FieldsFunc(owned, func(c rune) bool { return c == '+' }) {
		at := ca.partition(word)
		m.OwnedPartitions = append(m.OwnedPartitions, kmsg.ConsumerMemberMetadataOwnedPartition{
			Topic:      at.Topic,
			Partitions: []int32{at.Partition},
		})
	}
	return m.AppendTo(nil)
}

// assignment encodes text that starts with "@" as a consumer protocol assignment. Other text is
// used verbatim.
func (ca commandArgs) assignment(text string) []byte {
	list, consumer := strings.CutPrefix(text, "@")
	if !consumer {
		return []byte(text)
	}
	a := kmsg.NewConsumerMemberAssignment()
	for _, word := range strings.Split(list, "+") {
		at := ca.partition(word)
		a.Topics = append(a.Topics, kmsg.ConsumerMemberAssignmentTopic{
			Topic:      at.Topic,
			Partitions: []int32{at.Partition},
		})
	}
	return a.AppendTo(nil)
}

// topicName returns the name of a topic, or "deleted" if it was deleted.
func (h *harness) topicName(id ident.TopicID) string {
	if t := h.cluster.TopicByID(id); t != nil {
		return t.Name
	}
	return "deleted"
}

func (h *harness) formatAssignment(a assignor.Assignment) string {
	var out []string
	for _, id := range sortedTopics(a) {
		for _, p := range a[id] {
			out = append(out, fmt.Sprintf("%s-%d", h.topicName(id), p))
		}
	}
	if len(out) == 0 {
		return "none"
	}
	return strings.Join(out, ",")
}

func (h *harness) formatOwned(list []staterecord.OwnedPartitions) string {
	var out []string
	for _, t := range list {
		for i, p := range t.Partitions {
			out = append(out, fmt.Sprintf("%s-%d(%d)", h.topicName(t.Topic), p, t.AssignmentEpochs[i]))
		}
	}
	if len(out) == 0 {
		return "none"
	}
	return strings.Join(out, ",")
}

// recordKindNames names the consumer group records by their key version.
var recordKindNames = map[int]string{
	3: "group metadata", 5: "member metadata", 6: "target assignment epoch", 7: "target assignment",
	8: "current assignment", 16: "regex",
}

func (h *harness) formatConsumerRecord(r *ConsumerGroupRecord) string {
	switch v := r.Value.(type) {
	case nil:
		return fmt.Sprintf("%s %s deleted", r.ID, strings.TrimSpace(r.Name+" "+recordKindNames[int(r.Kind)]))
	case *staterecord.ConsumerGroup:
		return fmt.Sprintf("%s epoch %d", r.ID, v.Epoch)
	case *staterecord.ConsumerMember:
		return fmt.Sprintf("%s %s subscribes to %v %q", r.ID, r.Name, v.Topics, deref(v.Expression))
	case *staterecord.TargetEpoch:
		return fmt.Sprintf("%s target assignment epoch %d", r.ID, v.Epoch)
	case *staterecord.TargetAssignment:
		return fmt.Sprintf("%s %s target %s", r.ID, r.Name, h.formatAssignment(assignmentOf(v)))
	case *staterecord.CurrentAssignment:
		out := fmt.Sprintf("%s %s epoch %d assigned %s", r.ID, r.Name, v.Epoch, h.formatOwned(v.Assigned))
		switch v.State {
		case staterecord.MemberRevoking:
			out += " revoking " + h.formatOwned(v.Revoking)
		case staterecord.MemberAwaiting:
			out += " awaiting release"
		}
		return out
	case *staterecord.RegularExpression:
		return fmt.Sprintf("%s %q matches %v", r.ID, r.Name, v.Topics)
	}
	return "?"
}

func (h *harness) formatHeartbeatResponse(r *kmsg.ConsumerGroupHeartbeatResponse) string {
	if r.ErrorCode != 0 {
		return errcode.Code(r.ErrorCode).String()
	}
	out := fmt.Sprintf("%s epoch %d", deref(r.MemberID), r.MemberEpoch)
	if r.HeartbeatIntervalMillis > 0 {
		out += fmt.Sprint(" interval ", millis(r.HeartbeatIntervalMillis))
	}
	if r.Assignment != nil {
		a := assignor.Assignment{}
		for _, t := range r.Assignment.Topics {
			a[t.TopicID] = t.Partitions
		}
		out += " assigned " + h.formatAssignment(a)
	}
	return out
}

func (h *harness) formatConsumerDescribe(r kmsg.ConsumerGroupDescribeResponseGroup) string {
	if r.ErrorCode != 0 {
		return errcode.Code(r.ErrorCode).String()
	}
	out := fmt.Sprintf("%s epoch %d assignment epoch %d assignor %s",
		r.State, r.Epoch, r.AssignmentEpoch, r.AssignorName)
	format := func(a kmsg.Assignment) string {
		list := assignor.Assignment{}
		for _, t := range a.TopicPartitions {
			list[t.TopicID] = t.Partitions
		}
		return h.formatAssignment(list)
	}
	for _, m := range r.Members {
		out += fmt.Sprintf("\n    %s type %d epoch %d assigned %s target %s",
			m.MemberID, m.MemberType, m.MemberEpoch, format(m.Assignment), format(m.TargetAssignment))
	}
	return out
}

// formatClassicAssignment formats an encoded consumer assignment. Plain text from a script is
// returned unchanged.
func formatClassicAssignment(bytes []byte) string {
	var a kmsg.ConsumerMemberAssignment
	if len(bytes) == 0 || bytes[0] != 0 {
		return string(bytes)
	}
	if a.ReadFrom(bytes) != nil {
		return "@"
	}
	out := "@"
	for _, t := range a.Topics {
		out += fmt.Sprint(t.Topic, t.Partitions)
	}
	return out
}

// formatConsumerGroup formats all persistent state of a consumer group.
func (h *harness) formatConsumerGroup(c *consumerGroup) string {
	out := fmt.Sprintf("epoch %d hash %d target %+v stored %t\n",
		c.epoch, c.topicsHash, c.target, c.persisted)
	for _, m := range c.sortedMembers() {
		out += fmt.Sprintf("%s %x target %v assigned %v revoking %v epoch %d previous %d state %d\n", m.id,
			staterecord.AppendGroupValue(nil, m.ConsumerMember), m.target, m.assigned, m.revoking, m.epoch,
			m.previousEpoch, m.state)
	}
	for _, expression := range slices.Sorted(maps.Keys(c.regexes)) {
		out += fmt.Sprintf("%s %+v\n", expression, *c.regexes[expression])
	}
	for _, topic := range sortedTopics(c.owners) {
		out += fmt.Sprintf("%v owned by %v\n", topic, c.owners[topic])
	}
	return out
}

func TestMemberWithoutRecordOwnsNothingAfterALoad(t *testing.T) {
	topic := ident.TopicID{1}
	assigned := []staterecord.OwnedPartitions{{Topic: topic, Partitions: []int32{0}}}
	c := newConsumerGroup()
	c.replay(&ConsumerGroupRecord{Name: "gone", Value: &staterecord.CurrentAssignment{Assigned: assigned}})
	c.restartDeadlines(&groupOp{})
	if c.isOwnedByOther(topic, 0, "other") {
		t.Error("a member that was dropped still owns its partition")
	}
}
