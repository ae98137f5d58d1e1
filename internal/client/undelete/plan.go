package undelete

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// plan selects the Deletion and makes all checks. It changes nothing, and sets j.producer if an
// interrupted run has created the topic.
func (j *job) plan(ctx context.Context) error {
	listing, err := List(ctx, j.cl)
	if err != nil {
		return err
	}
	configs, err := j.cl.TopicConfigs(ctx, []string{j.As}, config.UndeleteSourceKey, config.UndeleteProducerKey)
	if err != nil {
		return err
	}
	unfinished := configs[j.As][config.UndeleteSourceKey]
	d, err := listing.choose(listing.Of(j.Topic), j.Topic, cmp.Or(j.ID, unfinished))
	if err != nil && unfinished != "" {
		return errors.Join(err, abandonedError(j.As))
	}
	if err != nil {
		return err
	}
	j.deletion = d
	topics, err := j.cl.Kadm.ListTopics(ctx, j.Topic, j.As)
	if err != nil {
		return admin.Translate(err)
	}
	if ident.TopicID(topics[j.Topic].ID) == d.topicID {
		j.live = topics[j.Topic]
	}
	producer, err := strconv.ParseInt(configs[j.As][config.UndeleteProducerKey], 10, 64)
	if err == nil && unfinished == d.ID {
		j.producer = ident.ProducerID(producer)
	} else if err := j.checkName(topics.Has(j.As)); err != nil {
		return err
	}
	if err := j.checkComplete(ctx, listing); err != nil {
		return err
	}
	if j.producer == ident.NoProducer && !j.Force {
		if err := j.checkSpace(listing); err != nil {
			return err
		}
	}
	return j.checkMayRead(ctx)
}

// choose returns the one of a topic's deletions with the ID, or the only one if that is empty. The newest
// is no good guess: it is often that of a topic which a producer has created in place of the wanted one.
func (l *Listing) choose(all []*Deletion, topic, id string) (*Deletion, error) {
	found := slices.DeleteFunc(all, func(d *Deletion) bool { return id != "" && d.ID != id })
	if len(found) == 1 {
		return found[0], nil
	}
	if len(found) > 1 {
		return nil, &admin.Error{
			Message: fmt.Sprintf("%d deletions of topic %s can be undone", len(found), topic),
			Hint:    "choose one with --id, from: moldau topic list --deleted " + humanize.ShellWord(topic),
		}
	}
	message := "the brokers have no deleted records of topic " + topic
	if id != "" {
		message += " with the ID " + id
	}
	return nil, &admin.Error{
		Message: strings.Join(append([]string{message}, l.DescribeUnasked()...), "; "),
		Hint:    "see what can be restored with: moldau topic list --deleted",
	}
}

// DescribeUnasked returns a clause for each broker that does not respond.
func (l *Listing) DescribeUnasked() (clauses []string) {
	for _, id := range l.Unasked {
		clauses = append(clauses, fmt.Sprintf("broker %d does not respond, and may have more", id))
	}
	return clauses
}

func abandonedError(topic string) error {
	return &admin.Error{
		Message: fmt.Sprintf("topic %s has a part of the records, from an unfinished undelete", topic),
		Hint: fmt.Sprintf("to use it as it is, run: moldau topic alter %s --delete-config %s --delete-config %s",
			humanize.ShellWord(topic), config.UndeleteSourceKey, config.UndeleteProducerKey),
	}
}

// command returns the command line that undeletes d.
func (d *Deletion) command() string {
	return fmt.Sprintf("moldau topic undelete %s --id %s", humanize.ShellWord(d.Topic), humanize.ShellWord(d.ID))
}

// checkName returns an error unless a new topic can get the records under the name j.As.
func (j *job) checkName(exists bool) error {
	switch d := j.deletion; {
	case d.Tiered:
		return &admin.Error{
			Message: fmt.Sprintf("the tiered topic %s can be restored only under its own name", d.Topic),
			Hint:    "run: " + d.command(),
		}
	case exists:
		return &admin.Error{
			Message: fmt.Sprintf("topic %s exists; a producer or a finished undelete may have created it", j.As),
			Hint:    "give --as the name of a topic that does not exist",
			Err:     kerr.TopicAlreadyExists,
		}
	}
	return nil
}

// checkComplete refuses to let a part pass for a whole topic. What retention or compaction has taken is
// a part anyway, so that is refused only while a broker may have more.
func (j *job) checkComplete(ctx context.Context, l *Listing) error {
	d := j.deletion
	isPart := len(l.Unasked) > 0
	if d.Cause == CauseDeleted {
		isPart = len(d.Missing) > 0
	} else if j.live.Topic != "" {
		all := map[string][]int32{d.Topic: j.live.Partitions.Numbers()}
		starts, err := j.cl.ListOffsets(ctx, all, admin.TimestampEarliest, admin.ReadUncommitted)
		if err != nil {
			return err
		}
		d.Partitions = int32(len(j.live.Partitions))
		if d.Cause == CauseRetention {
			d.compareWithLog(starts[d.Topic], l.hasAllSince(d.Time))
		} else {
			d.dropBelow(starts[d.Topic], l.hasAllSince(d.Time))
		}
	}
	if !isPart {
		return nil
	}
	return j.checkConsent(d, l)
}

// ErrMayBeMissing is the cause of a refusal that Options.AllowMissing overrides.
var ErrMayBeMissing = errors.New("some records may be missing")

// checkConsent returns an error unless the user accepts that only a part of d is restored.
func (o Options) checkConsent(d *Deletion, l *Listing) error {
	d.Missing = append(d.Missing, l.DescribeUnasked()...)
	if o.AllowMissing {
		return nil
	}
	return &admin.Error{
		Message: fmt.Sprintf("some records of %s may be missing: %s", d.Topic, strings.Join(d.Missing, "; ")),
		Hint:    "add --allow-missing to restore the available records",
		Err:     ErrMayBeMissing,
	}
}

// checkSpace refuses a copy for which a broker would give up kept records, which may be the ones that
// are being copied. Only the logs of followers may go. It assumes that the new replicas spread evenly.
func (j *job) checkSpace(l *Listing) error {
	d := j.deletion
	_, replicas := j.oldSettings()
	copies := min(max(int(replicas), 1), len(l.reports))
	brokers := max(min(len(l.reports), len(d.sources)*copies), 1)
	needed := d.sourceBytes() * int64(copies) / int64(brokers)
	for _, r := range l.reports {
		if available := r.SpareBytes + d.redundantBytes(r.Logs); len(r.Logs) > 0 && available < needed {
			const mebibyte = 1 << 20
			return &admin.Error{
				Message: fmt.Sprintf("broker %d needs about %d MiB more free space for the copy, and would "+
					"otherwise erase the deleted records before they are copied",
					r.Logs[0].Broker, (needed-available)/mebibyte+1),
				Hint: "enlarge its disk, or erase recently deleted records that you no longer need with: " +
					"moldau topic delete NAME --deleted-only (--force skips this check)",
			}
		}
	}
	return nil
}

// redundantBytes returns the size of the followers' logs among those of one broker, or 0 if the copy
// needs one of them.
func (d *Deletion) redundantBytes(logs []wire.SetAside) (n int64) {
	for _, s := range logs {
		if !s.Undelete.IsFollower {
			continue
		}
		if source := d.sources[s.Partition]; len(source) > 0 && source[0].Name == s.Name {
			return 0
		}
		n += s.Bytes
	}
	return n
}

// checkMayRead reads one page, so that a missing permission leaves no topic behind.
func (j *job) checkMayRead(ctx context.Context) error {
	if len(j.deletion.copies) == 0 {
		return nil
	}
	s := j.deletion.copies[0]
	request := wire.SetAsideRequest{Name: s.Name}
	_, err := admin.CallBroker(ctx, j.cl, s.Broker, adminop.ReadSetAside, request)
	return err
}
