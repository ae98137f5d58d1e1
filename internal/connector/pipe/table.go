package pipe

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/connector"
)

// Mode says what the records of a pipe are.
type Mode string

// The modes. A pipe without one works as with Events, unless that would leave old rows in a table.
const (
	Events Mode = "events"
	// Table makes a row leave each destination that does not get it. A pipe has no state that would tell
	// where the row has been.
	Table Mode = "table"
)

// modeNeed says why the user has to choose a mode before the pipe writes to a compacted topic.
type modeNeed struct {
	isNeeded bool
	// undescribed is a source that counts as compacted, because the user may not read its configs. It is empty
	// if another source is known to be compacted.
	undescribed string
}

func (o *Options) findModeNeed(ctx context.Context, cl *admin.Client) (need modeNeed, err error) {
	topics, err := cl.TopicMetadata(kadm.WithAuthorizedOps(ctx), o.Topics...)
	if err != nil {
		return need, err
	}
	for _, topic := range topics.Sorted() {
		if topic.Err != nil {
			continue
		}
		rules := cl.RecordRules(ctx, topic)
		if err := checkAnswered(topic, rules); err != nil {
			return need, err
		}
		if rules.IsCompacted() {
			return modeNeed{isNeeded: true}, nil
		}
		if !mayDescribeConfigs(topic) {
			need = modeNeed{isNeeded: true, undescribed: topic.Topic}
		}
	}
	return need, nil
}

// requireMode is called once it is known that a record can have no result, or another topic than the last one
// with its key.
func (t *transformer) requireMode(ctx context.Context) (err error) {
	if t.options.Mode != "" || t.isSelecting {
		return nil
	}
	if t.modeNeed, err = t.options.findModeNeed(ctx, t.rejects.client); err != nil {
		return err
	}
	t.isSelecting = true
	t.outputs.needsRules = t.modeNeed.isNeeded
	clear(t.outputs.byName) // they may lack their rules
	return t.requireDestinations(ctx)
}

func mayDescribeConfigs(topic kadm.TopicDetail) bool {
	return slices.Contains(topic.AuthorizedOperations, kadm.OpDescribeConfigs)
}

// checkAnswered returns a retriable error if the rules are unknown although the user may read them.
func checkAnswered(topic kadm.TopicDetail, rules admin.RecordRules) error {
	if rules.BatchBytesMax == 0 && mayDescribeConfigs(topic) {
		return fmt.Errorf("the cluster has not answered the request for the configs of %s", topic.Topic)
	}
	return nil
}

// refusal is the error for a compacted destination.
func (n modeNeed) refusal(topic string) error {
	hint := "--mode table deletes such a row; it sends a tombstone for every other key to each destination, " +
		"which shows those keys there and deletes the rows of other pipes. --mode events leaves the row."
	if n.undescribed != "" {
		hint += fmt.Sprintf(" The source %s counts as compacted, because the pipe may not read its configs; "+
			"if it is not, an ACL that allows DESCRIBE_CONFIGS on it makes a mode unnecessary.", n.undescribed)
	}
	return connector.Stopf(hint, "choose a --mode: a row that stops passing the filter, or is routed elsewhere, "+
		"would stay in the compacted topic %s", topic)
}

func (t *transformer) checkMode(topic string, d *destination) error {
	if t.modeNeed.isNeeded && d.rules.IsCompacted() {
		return t.modeNeed.refusal(topic)
	}
	return nil
}

// tableDestinations returns the topics that may have a row of the source.
func (t *transformer) tableDestinations(source string) []string {
	if len(t.options.Destinations) > 0 {
		return t.options.Destinations
	}
	return []string{cmp.Or(t.options.To, source)}
}

var (
	errUnlistedDestination = errors.New("its destination is not in --destinations, so it could not be deleted there")
	errOtherKey            = errors.New("its new key does not follow from its old key alone, as that of a table must")
)

// appendDeletions appends a tombstone for each destination to which none of the results goes.
func (t *transformer) appendDeletions(
	ctx context.Context, out []kgo.Record, in *recordjson.Record, results []recordjson.Mapped, now time.Time,
) ([]kgo.Record, error) {
	keys, err := t.options.Keys.Apply(ctx, nil, in)
	if err != nil {
		return out, classify(ctx, err)
	}
	topics := t.tableDestinations(in.Source.Topic)
	for _, result := range results {
		if !slices.Contains(topics, result.Topic) {
			return out, recordError{errUnlistedDestination}
		}
		if !slices.ContainsFunc(keys, func(key recordjson.Mapped) bool { return bytes.Equal(key.Key, result.Key) }) {
			return out, recordError{errOtherKey}
		}
	}
	for _, key := range keys {
		for _, topic := range topics {
			hasRow := func(result recordjson.Mapped) bool {
				return result.Topic == topic && bytes.Equal(result.Key, key.Key)
			}
			if slices.ContainsFunc(results, hasRow) {
				continue
			}
			key.Topic = topic
			tombstone, deletion := recordjson.Deletion(in, key)
			if out, err = t.appendResult(ctx, out, tombstone, deletion, now); err != nil {
				return out, err
			}
		}
	}
	return out, nil
}
