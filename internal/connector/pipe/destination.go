package pipe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/partitioning"
	"github.com/moldau/moldau/streams/serde/registry"
)

const (
	// destinationAgeMax is how soon a pipe notices more partitions, a new schema or a new topic.
	destinationAgeMax = 30 * time.Second
	// destinationsMax limits the remembered topics, whose names come from the records.
	destinationsMax = 10_000
	// batchBytesMax applies to a topic whose limit is unknown. It is the brokers' default.
	batchBytesMax = 1 << 20
)

var errInvalidTopic = fmt.Errorf("the name of its destination does not have 1 to %d of the characters "+
	"a-z, A-Z, 0-9, '.', '_' and '-'", ident.TopicNameMax)

// destination is what a pipe knows about a topic that it writes.
type destination struct {
	absence    error // why there is no such topic
	partitions int32
	hash       partitioning.Hash
	rules      admin.RecordRules
	encoder    recordjson.MappedEncoder
	described  time.Time

	takesLargeRecords bool // see errLargeRecord
}

// destinations describes the topics of one cluster when they are needed.
type destinations struct {
	client  *admin.Client      // nil in a Trial
	schemas recordjson.Schemas // nil if the topics take records as they are
	// template has the settings of each encoder.
	template recordjson.MappedEncoder
	byName   map[string]*destination
	limits   sync.Map // the largest batch of each topic, which the producer reads

	takesLargeRecords bool
	needsRules        bool // an unanswered request for them is an error
}

// get fails only if the cluster or the registry does. A topic that does not exist has its absence.
func (ds *destinations) get(ctx context.Context, topic string, now time.Time) (*destination, error) {
	earlier := ds.byName[topic]
	if earlier != nil && now.Sub(earlier.described) < destinationAgeMax {
		return earlier, nil
	}
	d, err := ds.describe(ctx, topic, earlier)
	if err != nil {
		return nil, err
	}
	if ds.byName == nil || len(ds.byName) >= destinationsMax {
		ds.byName = map[string]*destination{}
	}
	d.described = now
	ds.byName[topic] = d
	return d, nil
}

func (ds *destinations) describe(ctx context.Context, topic string, earlier *destination) (*destination, error) {
	if ident.CheckTopicName(topic) != nil { // the name may be a record's data, so the error does not show it
		return &destination{absence: errInvalidTopic}, nil
	}
	if ds.client == nil {
		d := &destination{partitions: 1, takesLargeRecords: ds.takesLargeRecords}
		d.encoder.Topic = topic
		return d, nil
	}
	details, err := ds.client.TopicDetails(kadm.WithAuthorizedOps(ctx), topic)
	existed := earlier != nil && earlier.absence == nil
	if errors.Is(err, kerr.UnknownTopicOrPartition) && !existed { // otherwise a new session makes sure
		return &destination{absence: &admin.Error{
			Message: fmt.Sprintf("the topic %s does not exist", topic),
			Hint:    "create it with: moldau topic create " + humanize.ShellWord(topic),
		}}, nil
	}
	if err != nil {
		return nil, err
	}
	d := &destination{
		partitions: int32(len(details[topic].Partitions)),
		rules:      ds.client.RecordRules(ctx, details[topic]),
		encoder:    ds.template,
	}
	if err := checkAnswered(details[topic], d.rules); err != nil && ds.needsRules {
		return nil, err
	}
	d.takesLargeRecords = ds.takesLargeRecords
	if d.rules.BatchBytesMax > 0 {
		ds.limits.Store(topic, d.rules.BatchBytesMax)
	}
	if existed {
		d.hash = earlier.hash
	} else if d.hash, err = ds.client.DetectPartitioner(ctx, topic); err != nil {
		return nil, err
	}
	d.encoder.Topic = topic
	d.encoder.Schemas = ds.schemas
	if ds.schemas == nil || d.encoder.IsPlain {
		return d, nil
	}
	const hint = "if the destination needs no schema, add --plain"
	err = d.encoder.UseTopicSchemas(ctx)
	switch {
	case err == nil:
		return d, nil
	case registry.IsForbidden(err):
		return nil, connector.Stopf(hint, "%v", err)
	}
	return nil, &admin.Error{Message: err.Error(), Hint: hint, Err: err}
}

// place chooses the partition of r, and fails if the broker would reject it. Records without a key keep the
// order of their source partition.
func (d *destination) place(r *kgo.Record, sourcePartition int32, now time.Time) error {
	r.Partition = sourcePartition % d.partitions
	if r.Key != nil {
		r.Partition = d.hash.Partition(r.Key, d.partitions)
	}
	if size, limit := admin.RecordSize(r), cmp.Or(d.rules.BatchBytesMax, batchBytesMax); size > limit {
		if !fitsCompressed(r, limit) {
			return fmt.Errorf("the result has %d bytes, but the max.message.bytes of %s is %d", size, r.Topic, limit)
		}
		if !d.takesLargeRecords {
			return errLargeRecord
		}
	}
	if r.Key == nil && d.rules.IsCompacted() {
		return errors.New("the result has no key, but its topic is compacted; set one as in .key = .value.id")
	}
	return d.rules.Check(r, now)
}

// nameInText matches what may be the name of a topic or of its subject.
var nameInText = regexp.MustCompile(`[a-zA-Z0-9._-]+`)

// hideComputedName removes the name of a destination from an error about it, unless the user has typed that name.
// A computed name can be a record's data, and errors of the cluster and the registry repeat it too.
func (o *Options) hideComputedName(err error, topic string) error {
	typed := slices.Concat(o.Topics, o.Destinations, []string{o.To, o.Rejects})
	if slices.Contains(typed, topic) || slices.Contains(o.Mapping.Routes(), recordjson.Route(topic)) {
		return err
	}
	hide := func(word string) string {
		rest, hasName := strings.CutPrefix(word, topic)
		if hasName && slices.Contains([]string{"", "-key", "-value"}, strings.TrimRight(rest, ".")) {
			return "<computed>" + rest
		}
		return word
	}
	return &admin.Error{
		Message: nameInText.ReplaceAllStringFunc(err.Error(), hide),
		Hint:    nameInText.ReplaceAllStringFunc(hintOf(err), hide),
		Err:     err,
	}
}
