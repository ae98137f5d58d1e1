package undelete

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"golang.org/x/sync/errgroup"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// parallelRestores limits the topics that are restored at once.
const parallelRestores = 32

// Restored is the outcome of Restore for one topic.
type Restored struct {
	Deletion *Deletion `json:"deletion"`           // its field Missing is final
	Replaced *Deletion `json:"replaced,omitempty"` // the newer topic that had the name
	// Aborted has the records of the transactions that were open at the deletion, and that the restore has
	// aborted. It is sorted by producer and partition.
	Aborted []AbortedRecords `json:"abortedTransactions"`
}

// AbortedRecords are the records of one transaction in one partition.
type AbortedRecords struct {
	wire.AbortedRecords
	// TransactionalID is empty if the producer ID is no longer in use, or the caller may not describe it.
	TransactionalID string `json:"transactionalId,omitempty"`
}

// String says what was aborted, and why.
func (a AbortedRecords) String() string {
	owner := fmt.Sprintf("producer %d", a.Producer)
	if a.TransactionalID != "" {
		owner = fmt.Sprintf("%q (%s)", a.TransactionalID, owner)
	}
	reason := "as in its other partitions"
	if a.IsUnknown {
		reason = "because its outcome is unknown; it may be committed in other topics"
	}
	return fmt.Sprintf("aborted the transaction of %s at offsets %d to %d of partition %d, %s",
		owner, a.FirstOffset, a.LastOffset, a.Partition, reason)
}

// restorer is the state of one Restore.
type restorer struct {
	Options
	cl            *admin.Client
	listing       *Listing
	existing      kadm.TopicDetails
	runningGroups func() (map[string][]string, error) // by topic
}

// Restore brings back deleted topics with their IDs and offsets, and waits until they serve clients. It
// returns those that are back, and an error for each of the others. It needs ALTER on the cluster, and
// the permissions to create, configure, read and write the topics.
func Restore(ctx context.Context, cl *admin.Client, topics []string, o Options) (_ []*Restored, err error) {
	r := restorer{Options: o, cl: cl}
	topics = slices.Compact(slices.Sorted(slices.Values(topics)))
	err = cl.RetryUnlessPermanent(ctx, func() (err error) { // a request may go to a broker that is down
		if r.listing, err = List(ctx, cl, topics...); err != nil {
			return err
		}
		r.existing, err = cl.Kadm.ListTopics(ctx, topics...)
		return admin.Translate(err)
	})
	if err != nil {
		return nil, err
	}
	r.runningGroups = sync.OnceValues(func() (map[string][]string, error) { return cl.RunningGroups(ctx) })
	results, errs := make([]*Restored, len(topics)), make([]error, len(topics))
	var group errgroup.Group
	group.SetLimit(parallelRestores)
	for i, topic := range topics {
		group.Go(func() error {
			results[i], errs[i] = r.restore(ctx, topic)
			return nil
		})
	}
	_ = group.Wait() // errs has the errors
	return slices.DeleteFunc(results, func(r *Restored) bool { return r == nil }), errors.Join(errs...)
}

func (r *restorer) restore(ctx context.Context, topic string) (*Restored, error) {
	d, err := r.chooseDeletion(topic)
	if err != nil {
		return nil, err
	}
	if len(d.Missing) > 0 {
		err = r.checkConsent(d, r.listing)
	}
	if err := cmp.Or(r.checkName(ctx, d), err, r.checkRetention(d), r.checkGroups(d)); err != nil {
		return nil, err
	}
	err = r.cl.RestoreTopic(ctx, wire.RestoreTopicRequest{
		Topic:      topic,
		TopicID:    d.topicID,
		DeletedMs:  d.Time.UnixMilli(),
		Partitions: d.kept,
		Configs:    r.Configs,
		Replace:    r.Replace,
		DryRun:     r.DryRun,
	})
	if errors.Is(err, kerr.TopicAlreadyExists) {
		return nil, nameTakenError(d)
	}
	if r.DryRun && errors.Is(err, adminop.ErrUnsupported) {
		return nil, &admin.Error{
			Message: "the cluster has an earlier release, which cannot check a restore; nothing was restored",
			Hint:    "upgrade the cluster, or see what can be restored with: moldau topic list --deleted",
		}
	}
	if err != nil {
		return nil, err
	}
	result := &Restored{Deletion: d, Aborted: []AbortedRecords{}}
	if r.DryRun {
		result.Replaced = r.previewDeletion(topic)
		return result, nil
	}
	err = r.awaitReady(ctx, result)
	r.findTransactionalIDs(ctx, result.Aborted)
	return result, err
}

// previewDeletion returns what is known beforehand of the deletion of an existing topic, or nil.
func (r *restorer) previewDeletion(topic string) *Deletion {
	if !r.existing.Has(topic) {
		return nil
	}
	newer := r.existing[topic]
	return &Deletion{
		ID:         identify(ident.TopicID(newer.ID), CauseDeleted),
		Topic:      topic,
		Cause:      CauseDeleted,
		Partitions: int32(len(newer.Partitions)),
		Missing:    []string{},
	}
}

// findTransactionalIDs sets the IDs that the coordinators know.
func (r *restorer) findTransactionalIDs(ctx context.Context, aborted []AbortedRecords) {
	if len(aborted) == 0 {
		return
	}
	var producers []int64
	for _, a := range aborted {
		producers = append(producers, int64(a.Producer))
	}
	listed, _ := r.cl.ListTransactionsOf(ctx, producers) // the producer IDs must do otherwise
	ids := map[ident.ProducerID]string{}
	for id, t := range listed {
		ids[ident.ProducerID(t.ProducerID)] = id
	}
	for i := range aborted {
		aborted[i].TransactionalID = ids[aborted[i].Producer]
	}
}

func (r *restorer) chooseDeletion(topic string) (*Deletion, error) {
	all := r.listing.Of(topic)
	if r.ID == "" {
		// A repeated command must not bring back the topic that its first run has replaced.
		if r.listing.isRestored(topic) && !slices.ContainsFunc(all, isOfRecords) {
			return nil, &admin.Error{
				Message: fmt.Sprintf("topic %s has already been restored", topic),
				Hint: "for another topic of that name, add its --id from: moldau topic list --deleted " +
					humanize.ShellWord(topic),
			}
		}
		topics := slices.DeleteFunc(slices.Clone(all), isOfRecords)
		if len(topics) > 0 && !r.listing.isRestored(topic) {
			// An older topic without records is not meant.
			all = append(topics[:1], slices.DeleteFunc(topics[1:], (*Deletion).IsEmpty)...)
		}
	}
	d, err := r.listing.choose(all, topic, r.ID)
	if err == nil && isOfRecords(d) {
		return nil, &admin.Error{
			Message: fmt.Sprintf("the records that %s has deleted cannot be restored into %s itself", d.Cause, topic),
			Hint:    fmt.Sprintf("copy them into another topic with: %s --as %s-restored", d.command(), topic),
		}
	}
	return d, err
}

// IsEmpty reports whether the deleted topic is known to have had no records.
func (d *Deletion) IsEmpty() bool { return d.Bytes == 0 && len(d.Missing) == 0 }

func isOfRecords(d *Deletion) bool { return d.Cause != CauseDeleted }

// isRestored reports whether a topic that was named to List exists, and was restored.
func (l *Listing) isRestored(topic string) bool {
	return slices.ContainsFunc(l.reports, func(r wire.DeletedRecords) bool { return !r.Restored[topic].Time.IsZero() })
}

// checkName returns an error if a newer topic has the name, unless it can be replaced without a loss.
func (r *restorer) checkName(ctx context.Context, d *Deletion) error {
	if !r.existing.Has(d.Topic) {
		return nil
	}
	if !r.Replace {
		return nameTakenError(d)
	}
	if reason := r.listing.WhyNotKept(); reason != "" {
		return &admin.Error{
			Message: fmt.Sprintf("the records of the newer topic %s might be lost, because %s", d.Topic, reason),
			Hint:    "stop its clients, save its records, and delete it",
		}
	}
	open, err := r.cl.ListOpenTxns(ctx, kadm.TopicDetails{d.Topic: r.existing[d.Topic]}.TopicsSet())
	if err != nil { // for example, a partition has no leader
		return fmt.Errorf("cannot check the newer topic %s: %w", d.Topic, err)
	}
	if len(open) > 0 {
		return &admin.Error{
			Message: fmt.Sprintf("an open transaction in the newer topic %s would lose its records", d.Topic),
			Hint:    "stop the transactional producers, and run the command again",
		}
	}
	return nil
}

// checkGroups refuses while consumers run that may have read a newer topic of the name.
func (r *restorer) checkGroups(d *Deletion) error {
	isNewer := func(other *Deletion) bool { return other.Time.After(d.Time) }
	if !r.existing.Has(d.Topic) && !slices.ContainsFunc(r.listing.Of(d.Topic), isNewer) {
		return nil
	}
	groups, err := r.runningGroups()
	if len(groups[d.Topic]) == 0 {
		return err
	}
	return &admin.Error{
		Message: fmt.Sprintf("these groups consume the newer topic %s, and would commit its offsets "+
			"for the restored one: %s", d.Topic, strings.Join(groups[d.Topic], ", ")),
		Hint: "stop their members, run the command again, and then start them",
	}
}

func nameTakenError(d *Deletion) error {
	return &admin.Error{
		Message: fmt.Sprintf("a newer topic has the name %s; a producer may have created it", d.Topic),
		Hint:    "add --replace to delete the newer topic; you can copy its records to another topic afterwards",
		Err:     kerr.TopicAlreadyExists,
	}
}

// checkRetention lets the user decide about records that have expired since the deletion.
func (r *restorer) checkRetention(d *Deletion) error {
	old := d.topic.RetentionMs
	retentionMs, err := strconv.ParseInt(r.Configs["retention.ms"], 10, 64)
	hasConsent := err == nil && retentionMs == old
	if err != nil {
		retentionMs = old
	}
	isExpired := func(ms int64) bool { return ms > 0 && time.Now().UnixMilli()-ms > retentionMs }
	hasExpired := isExpired(d.topic.OldestSegmentMs)
	for _, logs := range d.sources {
		hasExpired = hasExpired || isExpired(logs[0].Undelete.OldestSegmentMs)
	}
	if min(old, retentionMs) < 0 || !hasExpired || hasConsent {
		return nil
	}
	return &admin.Error{
		Message: fmt.Sprintf("the retention of %s would immediately delete some of the restored records", d.Topic),
		Hint:    fmt.Sprintf("add -c retention.ms=-1 to keep them, or -c retention.ms=%d to let them expire", old),
	}
}

// readyTimeout outlasts the wait of an election for a broker that is down.
const readyTimeout = time.Minute

// awaitReady waits until each partition has a leader that serves it, and completes result.
func (r *restorer) awaitReady(ctx context.Context, result *Restored) error {
	topic := result.Deletion.Topic
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	for pause := 10 * time.Millisecond; env.Sleep(ctx, env.RealClock{}, pause) == nil; pause += pause / 4 {
		if l, err := List(ctx, r.cl, topic); err == nil && result.complete(l) {
			return nil
		}
	}
	return &admin.Error{
		Message: fmt.Sprintf("topic %s is restored, but some of its partitions do not serve clients yet", topic),
		Hint:    "see what they wait for with: moldau cluster health",
	}
}

// complete fills in r from a listing of its topic, and reports whether all partitions are ready.
func (r *Restored) complete(l *Listing) bool {
	d := r.Deletion
	ends := map[int32]int64{}
	r.Aborted = r.Aborted[:0]
	for _, report := range l.reports {
		topic := report.Restored[d.Topic]
		if topic.TopicID != d.topicID {
			continue
		}
		maps.Copy(ends, topic.Ends)
		for _, a := range topic.Aborted {
			r.Aborted = append(r.Aborted, AbortedRecords{AbortedRecords: a})
		}
		for _, other := range l.Deletions {
			if other.topicID != d.topicID && other.Time.Equal(topic.Time) {
				r.Replaced = other
			}
		}
	}
	slices.SortFunc(r.Aborted, func(a, b AbortedRecords) int {
		return cmp.Or(cmp.Compare(a.Producer, b.Producer), cmp.Compare(a.Partition, b.Partition))
	})
	if len(ends) < len(d.kept) {
		return false
	}
	var shorter []int32
	for p, end := range ends {
		if end < d.kept[p].End {
			shorter = append(shorter, p)
		}
	}
	d.noteMissing(shorter, "the brokers have lost the last records of %s during the undelete")
	return true
}
