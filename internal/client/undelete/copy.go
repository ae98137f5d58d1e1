package undelete

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// parallelPartitions limits the partitions that are copied at once.
const parallelPartitions = 8

// Options configure Restore and Copy.
type Options struct {
	ID           string            // of the Deletion; needed only if the topic has several
	Configs      map[string]string // replace old configs
	AllowMissing bool              // go on although parts are missing
	Replace      bool              // lets Restore delete a newer topic that has the name
	Force        bool              // lets Copy go on although the brokers seem to lack the space
	DryRun       bool              // make all checks, and change nothing; the counts of the result are 0
	// Progress receives the bytes that Copy has read. It may be nil, and is not called concurrently.
	Progress func(done, total int64)
}

// Result is the outcome of Copy.
type Result struct {
	Deletion *Deletion `json:"deletion"` // its field Missing is final
	Topic    string    `json:"topic"`    // that has the records now
	Records  int64     `json:"records"`  // copied by this and by interrupted runs
	// Uncommitted counts the records of aborted or unfinished transactions, which were left out.
	Uncommitted int64 `json:"uncommittedRecords"`
	// HasExpired is always false, because retention counts from the write. Scripts may still read its key.
	HasExpired bool `json:"hasExpiredRecords"`
	DryRun     bool `json:"dryRun"`
}

// job is the state of one Copy.
type job struct {
	Options
	Topic, As string // the old and the new name
	cl        *admin.Client
	deletion  *Deletion
	live      kadm.TopicDetail // the topic that has lost the records, if it still exists
	target    kadm.TopicDetail
	producer  ident.ProducerID
	codecs    record.Codecs
}

// Copy copies the deleted records of topic into the new topic as, or continues an interrupted copy. Besides
// the permissions to create, configure, read and write that topic, it needs ALTER on the cluster and READ on
// the old name. The brokers keep their copies until those expire.
func Copy(ctx context.Context, cl *admin.Client, topic, as string, o Options) (Result, error) {
	if err := admin.CheckTopicNames([]string{as}); err != nil {
		return Result{}, err
	}
	j := &job{Options: o, Topic: topic, As: as, cl: cl, producer: ident.NoProducer}
	if err := j.plan(ctx); err != nil {
		return Result{}, err
	}
	if j.producer == ident.NoProducer {
		if err := j.createTarget(ctx); err != nil {
			return Result{}, err
		}
	}
	if j.DryRun {
		return Result{Deletion: j.deletion, Topic: j.As, DryRun: true}, nil
	}
	result, err := j.copyAndFinish(ctx)
	if err != nil {
		return result, errors.Join(err, &admin.Error{
			Message: fmt.Sprintf("topic %s is incomplete, and accepts no other records yet", j.As),
			Hint:    "run the same command again to continue",
		})
	}
	return result, nil
}

// createTarget creates the topic with its old configs and those that mark it as unfinished.
func (j *job) createTarget(ctx context.Context) error {
	d := j.deletion
	configs, replicas := j.oldSettings()
	maps.Copy(configs, j.Configs)
	if len(d.sources) > 0 && !j.DryRun {
		if err := j.allocateProducer(ctx); err != nil {
			return err
		}
		configs[config.UndeleteSourceKey] = d.ID
		configs[config.UndeleteProducerKey] = fmt.Sprint(int64(j.producer))
	}
	o := admin.CreateTopicOptions{
		Partitions:  d.Partitions,
		Replication: replicas,
		Configs:     map[string]*string{},
		DryRun:      j.DryRun,
	}
	for key, value := range configs {
		o.Configs[key] = &value
	}
	_, err := j.cl.CreateTopics(ctx, []string{j.As}, o)
	if errors.Is(err, kerr.InvalidReplicationFactor) { // the cluster has fewer brokers now
		o.Replication = admin.BrokerDefault
		_, err = j.cl.CreateTopics(ctx, []string{j.As}, o)
	}
	return err
}

// oldSettings returns the configs and the replication factor that the new topic inherits.
func (j *job) oldSettings() (configs map[string]string, replicas int16) {
	if j.deletion.Cause != CauseDeleted { // the old configs would remove the records again
		configs = map[string]string{"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}
		return configs, cmp.Or(int16(j.live.Partitions.NumReplicas()), admin.BrokerDefault)
	}
	configs = map[string]string{}
	maps.Copy(configs, j.deletion.topic.Configs)
	maps.DeleteFunc(configs, func(key, _ string) bool { return admin.IsTemporaryConfig(key) })
	return configs, j.deletion.topic.Replicas
}

func (j *job) allocateProducer(ctx context.Context) error {
	return j.cl.RetryUnlessPermanent(ctx, func() error {
		resp, err := kmsg.NewPtrInitProducerIDRequest().RequestWith(ctx, j.cl.Kafka)
		if err == nil {
			j.producer = ident.ProducerID(resp.ProducerID)
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
		return admin.TranslateFor(err, j.As)
	})
}

// copyAndFinish copies the partitions, and then opens the topic to other producers.
func (j *job) copyAndFinish(ctx context.Context) (result Result, err error) {
	d := j.deletion
	result = Result{Deletion: d, Topic: j.As}
	if j.target, err = j.cl.AwaitLeaders(ctx, j.As); err != nil {
		return result, err
	}
	partitions, err := j.copyPartitions(ctx)
	if err != nil {
		return result, err
	}
	var damaged, undecided, open []int32
	for _, p := range partitions {
		result.Records += p.out.records
		result.Uncommitted += p.uncommitted
		if p.hasHole {
			damaged = append(damaged, p.index)
		}
		if p.outcomes != nil && p.outcomes.Forgotten > 0 {
			undecided = append(undecided, p.index)
		}
		if p.outcomes != nil && p.outcomes.Open() > 0 {
			open = append(open, p.index)
		}
	}
	d.noteMissing(damaged, "some records of %s are damaged or lost")
	d.noteMissing(undecided, "transactions of %s were left out, because their outcome is unknown")
	d.noteMissing(open, "transactions of %s were left out, because they were open at the deletion; "+
		"an undelete without --as restores those that have committed since")
	if j.producer != ident.NoProducer {
		err = j.cl.AlterConfigs(ctx, kmsg.ConfigResourceTypeTopic, []string{j.As}, j.finalChanges())
	}
	return result, err
}

// finalChanges include the caller's configs, which an interrupted run may have lacked.
func (j *job) finalChanges() []admin.ConfigChange {
	changes := []admin.ConfigChange{
		{Key: config.UndeleteSourceKey, Op: admin.ConfigDelete},
		{Key: config.UndeleteProducerKey, Op: admin.ConfigDelete},
	}
	for key, value := range j.Configs {
		changes = append(changes, admin.ConfigChange{Key: key, Value: value})
	}
	return changes
}

func (j *job) copyPartitions(ctx context.Context) (partitions []*partitionCopy, err error) {
	var mu sync.Mutex
	done, total := int64(0), j.deletion.sourceBytes()
	report := func(bytes int) {
		mu.Lock()
		defer mu.Unlock()
		done += int64(bytes)
		if j.Progress != nil {
			j.Progress(done, total)
		}
	}
	for index := range j.deletion.Partitions {
		partitions = append(partitions, newPartitionCopy(j, index, report))
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelPartitions)
	for _, p := range partitions {
		if len(p.sources) > 0 {
			group.Go(func() error { return p.run(ctx) })
		}
	}
	return partitions, group.Wait()
}
