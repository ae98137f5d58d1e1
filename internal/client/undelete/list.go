// Package undelete brings back deleted topics, and the records that a shortened retention or a new
// compaction has removed. docs/internals/set-aside.md follows a deletion and a restore through the code.
//
// Each broker sets aside its own logs. [List] combines them into a [Deletion], with the best copy of
// each partition and a description of whatever is missing. [Restore] has the brokers move the logs of
// deleted topics back. [Copy] reads the logs and produces their committed records to a new topic.
//
// Until the copy is complete, two configs of that topic name the Deletion and a producer ID. The
// brokers then accept only that producer, and delete nothing. Its sequence numbers count the copied
// records, so the topic itself shows where an interrupted run must continue, and the brokers reject
// any duplicate.
package undelete

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Deletion is a deleted topic, or the restorable records that a shortened retention or a new compaction has
// removed from one.
type Deletion struct {
	ID         string    `json:"id"`
	Topic      string    `json:"topic"`
	Cause      string    `json:"cause"` // "deleted", "retention" or "compaction"
	Time       time.Time `json:"time,omitzero"`
	Until      time.Time `json:"until,omitzero"` // when the first records go, unless space runs short earlier
	Partitions int32     `json:"partitions"`
	Bytes      int64     `json:"bytes"`  // of one replica; an upper bound if the topic is tiered
	Tiered     bool      `json:"tiered"` // tiered storage has the older records
	// Missing has a sentence for each part that cannot be restored, or perhaps cannot.
	Missing []string `json:"missing"`

	topicID ident.TopicID
	topic   wire.DeletedTopic         // only for CauseDeleted
	kept    []wire.SetAsidePartition  // likewise
	copies  []wire.SetAside           // of all brokers
	sources map[int32][]wire.SetAside // to read for each partition, in offset order and without overlaps
}

// The values of Deletion.Cause.
const (
	CauseDeleted    = "deleted"
	CauseRetention  = "retention"
	CauseCompaction = "compaction"
)

// Listing is what the cluster keeps of deleted records.
type Listing struct {
	Deletions []*Deletion `json:"deletions"` // by topic, newest first
	// Unasked are the brokers that are down or do not respond. They may have more.
	Unasked []int32 `json:"unaskedBrokers"`

	reports []wire.DeletedRecords
}

// List returns what can be undeleted of the named topics, or of all. It needs DESCRIBE on the cluster,
// and leaves out the topics that the caller may not describe. For Apache Kafka, it is empty.
func List(ctx context.Context, cl *admin.Client, topics ...string) (*Listing, error) {
	reports, unasked, err := cl.ListDeleted(ctx, topics)
	if err != nil {
		return nil, err
	}
	return newListing(reports, unasked), nil
}

func newListing(reports []wire.DeletedRecords, unasked []int32) *Listing {
	l := &Listing{Deletions: []*Deletion{}, Unasked: unasked, reports: reports}
	byID := map[string]*Deletion{}
	for _, r := range reports {
		for _, t := range r.Topics {
			id := identify(t.TopicID, CauseDeleted)
			byID[id] = &Deletion{
				ID:         id,
				Topic:      t.Topic,
				Cause:      CauseDeleted,
				Time:       t.Time,
				Until:      t.Time.Add(r.Retention),
				Partitions: t.Partitions,
				Bytes:      t.RemoteBytes,
				Tiered:     t.RemoteBytes > 0,
				topicID:    t.TopicID,
				topic:      t,
			}
		}
	}
	for _, r := range reports {
		for _, s := range r.Logs {
			id := identify(s.TopicID, s.Cause)
			if byID[id] == nil && s.Cause != CauseDeleted {
				byID[id] = &Deletion{ID: id, Topic: s.Topic, Cause: s.Cause, topicID: s.TopicID}
			}
			if d := byID[id]; d != nil { // otherwise the topic has been restored, or is deleted for good
				d.addCopy(s, r.Retention)
			}
		}
	}
	for _, d := range byID {
		d.chooseSources()
		d.Bytes += d.sourceBytes()
		l.Deletions = append(l.Deletions, d)
	}
	slices.SortFunc(l.Deletions, func(a, b *Deletion) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), b.Time.Compare(a.Time), cmp.Compare(a.ID, b.ID))
	})
	return l
}

// identify returns an ID that does not depend on which brokers respond.
func identify(topic ident.TopicID, cause string) string {
	return fmt.Sprintf("%.5x", sha256.Sum256(fmt.Append(nil, topic, cause)))
}

func (d *Deletion) addCopy(s wire.SetAside, retention time.Duration) {
	if d.Cause == CauseDeleted {
		// A broker that has missed a restore still has the log of an earlier deletion.
		s.Undelete.Complete = s.Undelete.Complete && s.Time.Equal(d.Time)
	} else if d.Time.IsZero() || s.Time.Before(d.Time) {
		d.Time, d.Until = s.Time, s.Time.Add(retention)
	}
	d.copies = append(d.copies, s)
	d.Partitions = max(d.Partitions, s.Partition+1)
}

// hasAllSince reports whether the brokers list all restorable segments that were deleted since t.
func (l *Listing) hasAllSince(t time.Time) bool {
	lacksSome := func(r wire.DeletedRecords) bool { return r.CompleteSince.After(t) }
	return len(l.Unasked) == 0 && !slices.ContainsFunc(l.reports, lacksSome)
}

// Of returns the deletions of the topics with the given names.
func (l *Listing) Of(topics ...string) []*Deletion {
	isOther := func(d *Deletion) bool { return !slices.Contains(topics, d.Topic) }
	return slices.DeleteFunc(slices.Clone(l.Deletions), isOther)
}

// Names returns the sorted names under which anything is kept, even if it is only expired objects.
func (l *Listing) Names() (names []string) {
	for _, d := range l.Deletions {
		names = append(names, d.Topic)
	}
	for _, r := range l.reports {
		names = append(names, r.WithExpiredObjects...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// OnlyOn returns the sorted names of the topics whose deleted records could no longer be restored in full
// without the brokers. One of those that does not respond may have whatever the others lack.
func (l *Listing) OnlyOn(brokers []int32) []string {
	isLeaving := func(id int32) bool { return slices.Contains(brokers, id) }
	names := []string{}
	for _, d := range l.Deletions {
		mayHaveMissing := len(d.Missing) > 0 && slices.ContainsFunc(l.Unasked, isLeaving)
		if mayHaveMissing || d.needsAny(isLeaving) {
			names = append(names, d.Topic)
		}
	}
	return slices.Compact(names)
}

// needsAny reports whether some records of d are only on the brokers that are leaving.
func (d *Deletion) needsAny(isLeaving func(broker int32) bool) bool {
	stays := func(id ident.BrokerID) bool { return !isLeaving(int32(id)) }
	for p, sources := range d.sources {
		hasOtherCopy := d.Cause == CauseDeleted && slices.ContainsFunc(d.kept[p].Brokers, stays)
		if !hasOtherCopy && slices.ContainsFunc(sources, func(s wire.SetAside) bool { return isLeaving(s.Broker) }) {
			return true
		}
	}
	return false
}

// DeletionOf returns the deletion of the topic with an ID, or nil if nothing is kept of it.
func (l *Listing) DeletionOf(id ident.TopicID) *Deletion {
	for _, d := range l.Deletions {
		if d.topicID == id && d.Cause == CauseDeleted {
			return d
		}
	}
	return nil
}

// WhyNotKept returns a clause that says why the brokers would now keep nothing of a deleted topic, or "".
func (l *Listing) WhyNotKept() string {
	switch {
	case slices.ContainsFunc(l.reports, func(r wire.DeletedRecords) bool { return r.Retention == 0 }):
		return config.UndeleteRetentionKey + " is 0"
	case slices.ContainsFunc(l.reports, func(r wire.DeletedRecords) bool { return r.LacksSpace }):
		return "a broker's disk lacks the space"
	}
	return ""
}

// DescribeUndo continues the sentence that a topic was deleted. d is what DeletionOf returns for it.
func (l *Listing) DescribeUndo(d *Deletion) string {
	reason := l.WhyNotKept()
	switch {
	case d == nil && reason == "":
		return ""
	case d == nil, d.Bytes == 0 && len(d.Missing) > 0 && reason != "":
		return "; it cannot be restored, because " + reason
	}
	what := "it"
	if len(d.Missing) > 0 {
		what = "a part of it"
	}
	command := "moldau topic undelete " + humanize.ShellWord(d.Topic)
	if len(l.Of(d.Topic)) > 1 {
		command += " --id " + d.ID
	}
	return fmt.Sprintf("; to restore %s before %s, run: %s", what, d.Until.UTC().Format(time.RFC3339), command)
}

// Purge deletes for good what is kept of the topics with the given names, whatever has deleted it. It
// returns the names of which it has found something. If a broker does not respond, Purge deletes the
// rest and then fails. It needs ALTER on the cluster and DELETE on the topics.
func Purge(ctx context.Context, cl *admin.Client, topics []string) (purged []string, err error) {
	l, err := List(ctx, cl, topics...)
	if err != nil {
		return nil, err
	}
	var errs []error
	for _, topic := range topics {
		found, err := l.purgeTopic(ctx, cl, topic)
		if err != nil {
			errs = append(errs, fmt.Errorf("cannot erase the deleted records of %s: %w", topic, err))
		} else if found {
			purged = append(purged, topic)
		}
	}
	for _, id := range l.Unasked {
		errs = append(errs, &admin.Error{
			Message: fmt.Sprintf("broker %d does not respond, and may still have the records", id),
			Hint:    "when the broker responds again, repeat the command with --deleted-only",
		})
	}
	return purged, errors.Join(errs...)
}

func (l *Listing) purgeTopic(ctx context.Context, cl *admin.Client, topic string) (found bool, err error) {
	found = len(l.Of(topic)) > 0
	for _, r := range l.reports {
		found = found || slices.Contains(r.WithExpiredObjects, topic)
		for _, s := range r.Logs {
			if s.Topic != topic || s.Undelete.Empty != nil {
				continue
			}
			if err := cl.DeleteSetAside(ctx, s); err != nil {
				return true, err
			}
		}
	}
	if !found {
		return false, nil
	}
	return true, cl.PurgeDeleted(ctx, topic)
}
