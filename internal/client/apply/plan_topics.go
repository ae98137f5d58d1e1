package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/ownership"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/ident"
)

// A controller refuses a request that results in more than 10,000 metadata records. The records of
// a topic with the broker's default number of partitions cannot be counted here, so the number of
// topics is limited too.
const (
	topicsPerRequest  = 100
	recordsPerRequest = 5000
)

// planTopics plans the topics and the cluster configs, which they inherit. An existing topic gets its
// configs before the defaults change, so that it never has a shorter retention than before or after.
func (p *planner) planTopics(ctx context.Context) error {
	declared := slices.Clone(p.manifest.topics)
	for _, q := range p.manifest.queues {
		// A queue is a share group with its own topics. p.topics has the topics that exist.
		if q.topic.hasProperties() && p.topics[q.topic.name] != nil { // planQueues creates a missing one
			declared = append(declared, q.topic)
		}
	}
	var missing, existing []topic
	var resources []resource
	for _, t := range declared {
		switch {
		case ident.IsInternalTopic(t.name):
			p.mistakes.addf(t.at, "topic %s is internal, and managed by the brokers", t.name)
		case p.topics[t.name] == nil:
			missing = append(missing, t)
		case !t.ignoreExisting: // a topic of KAFKA_CREATE_TOPICS is only created, never changed
			existing = append(existing, t)
			resources = append(resources, topicResource(t.name))
		}
	}
	configs, err := p.cluster.readConfigs(ctx, resources)
	if err != nil {
		return err
	}
	var updates []configUpdate
	for _, t := range existing {
		switch current := configs[topicResource(t.name)]; {
		case errors.Is(current.err, kerr.UnknownTopicOrPartition):
			// Another client has just created or deleted the topic. If it exists, the creation
			// fails with TOPIC_ALREADY_EXISTS, and the topic is planned again.
			missing = append(missing, t)
		case current.err != nil:
			p.mistakes.add(t.at, current.err)
		default:
			updates = append(updates, p.compareTopicConfigs(ctx, t, current))
		}
	}
	p.addConfigUpdates(updates)
	if err := p.planClusterConfigs(ctx); err != nil {
		return err
	}
	p.planTopicCreations(missing)
	for _, t := range existing {
		p.planPartitions(ctx, t)
	}
	return p.checkReplicationFactors(ctx, existing)
}

func (p *planner) planTopicCreations(missing []topic) {
	for len(missing) > 0 {
		var batch []topic
		var changes []*Change
		records := 0
		for _, t := range missing {
			records += 1 + int(t.partitions) + len(t.configs) // metadata records
			if len(batch) == topicsPerRequest || (len(batch) > 0 && records > recordsPerRequest) {
				break
			}
			batch = append(batch, t)
			c := &Change{Action: Create, Kind: "topic", Name: t.name, Details: t.details(), at: t.at}
			changes = append(changes, c)
		}
		missing = missing[len(batch):]
		p.addStep(changes, func(ctx context.Context, validateOnly bool) []error {
			factors, errs := p.cluster.createTopics(ctx, batch, validateOnly)
			for i, t := range batch {
				// Show the replicas that the cluster adds to a topic that asks for none.
				if t.replicationFactor == 0 && factors[t.name] > 1 {
					t.replicationFactor = factors[t.name]
					changes[i].Details = t.details()
				}
			}
			return errs
		})
	}
}

func (t topic) details() (details []string) {
	if t.partitions != 0 {
		details = append(details, fmt.Sprint("partitions: ", t.partitions))
	}
	if t.replicationFactor != 0 {
		details = append(details, fmt.Sprint("replicationFactor: ", t.replicationFactor))
	}
	for _, s := range t.configs {
		details = append(details, s.String())
	}
	return details
}

// createTopics returns the replication factors by name, and the outcome of each topic.
func (c Cluster) createTopics(ctx context.Context, topics []topic, validateOnly bool) (map[string]int16, []error) {
	req := kmsg.NewPtrCreateTopicsRequest()
	req.ValidateOnly = validateOnly
	var names []string
	for _, t := range topics {
		requested := kmsg.CreateTopicsRequestTopic{
			Topic:             t.name,
			NumPartitions:     cmp.Or(t.partitions, admin.BrokerDefault),
			ReplicationFactor: cmp.Or(t.replicationFactor, admin.BrokerDefault),
		}
		for _, s := range t.configs {
			entry := kmsg.CreateTopicsRequestTopicConfig{Name: s.key, Value: &s.value}
			requested.Configs = append(requested.Configs, entry)
		}
		req.Topics = append(req.Topics, requested)
		names = append(names, t.name)
	}
	resp, err := req.RequestWith(ctx, c.Admin.Kafka)
	results := map[string]error{}
	factors := map[string]int16{}
	for _, r := range orZero(resp).Topics {
		factors[r.Topic] = r.ReplicationFactor
		// If the topic exists by now, another client was first, and the rest is planned again.
		results[r.Topic] = concurrentIf(topicError(r.Topic, r.ErrorCode, r.ErrorMessage), kerr.TopicAlreadyExists)
	}
	// Each topic gets its own result, or err if the whole request has failed.
	all := outcomes(names, results, err)
	// A rejection of configs is attributed to their lines in the files.
	for i, t := range topics {
		all[i] = locateInvalidConfigs(all[i], config.ScopeTopic, t.configs)
	}
	return factors, all
}

func topicError(topic string, code int16, message *string) error {
	return admin.TranslateError(kerr.ErrorForCode(code), topic, orZero(message))
}

func (p *planner) planPartitions(ctx context.Context, t topic) {
	current := int32(len(p.topics[t.name].Partitions))
	if t.partitions == 0 || t.partitions == current {
		return
	}
	if t.partitions < current {
		p.reportUnsatisfiable(t.at, fmt.Errorf("topic %s has %d partitions, which cannot be reduced to %d",
			t.name, current, t.partitions))
		return
	}
	detail := fmt.Sprintf("partitions: %d -> %d", current, t.partitions)
	c := &Change{Action: Update, Kind: "topic", Name: t.name, Details: []string{detail}, at: t.at}
	conflicts, warning := ownership.FindGrowthConflicts(ctx, p.cluster.Admin, []string{t.name}, int(t.partitions))
	if warning != "" {
		p.noteAtf(t.at, "topic %s: %s", t.name, warning)
	}
	for _, conflict := range conflicts {
		if !p.acceptRisk(c, Risk{Text: conflict.Risk, refusal: conflict.Check(p.options.AllowBreaking)}) {
			return
		}
	}
	// A starting node that applies a file has nobody to confirm the risk, so it skips the change.
	if p.hasRecords(ctx, t.name) {
		if !p.acceptRisk(c, Risk{Text: ownership.DescribeMovedKeys(ctx, p.cluster.Admin, []string{t.name})[0].Risk}) {
			return
		}
	}
	p.addChange(c, func(ctx context.Context, validateOnly bool) error {
		req := kmsg.NewPtrCreatePartitionsRequest()
		req.ValidateOnly = validateOnly
		req.Topics = []kmsg.CreatePartitionsRequestTopic{{Topic: t.name, Count: t.partitions}}
		resp, err := req.RequestWith(ctx, p.cluster.Admin.Kafka)
		if err != nil {
			return admin.TranslateFor(err, t.name)
		}
		for _, r := range resp.Topics {
			// The response has one topic. INVALID_PARTITIONS suggests that another client has added
			// partitions first, so the rest is planned again.
			return concurrentIf(topicError(r.Topic, r.ErrorCode, r.ErrorMessage), kerr.InvalidPartitions)
		}
		return errNoResult
	})
}

// checkReplicationFactors only reports a difference. Changing it copies data for a long time, and needs
// a throttle.
func (p *planner) checkReplicationFactors(ctx context.Context, existing []topic) (err error) {
	var running reassignments // read only if a topic seems to differ
	for _, t := range existing {
		// Replication is a range of replica counts, whose Max is 0 if all partitions have Min
		// replicas.
		declared := admin.Replication{Min: int(t.replicationFactor)}
		if t.replicationFactor == 0 || running.replicationOf(p.topics[t.name]) == declared {
			continue
		}
		if running == nil {
			if running, err = p.cluster.readReassignments(ctx); err != nil {
				return err
			}
		}
		if current := running.replicationOf(p.topics[t.name]); current != declared {
			p.reportUnsatisfiable(t.at, &admin.Error{
				Message: fmt.Sprintf("topic %s has the replication factor %s, not %d",
					t.name, current.Range(), declared.Min),
				Hint: fmt.Sprintf("correct the file, or run: moldau topic alter %s --replication-factor %d",
					humanize.ShellWord(t.name), declared.Min),
			})
		}
	}
	return nil
}
