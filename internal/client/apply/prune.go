package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/ownership"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// The kinds of things that can be pruned, which means deleted because the files do not declare
// them. Except for configs, they are the names of sections. A queue is a share group with its own
// topics.
const (
	pruneTopics  = "topics"
	pruneConfigs = "configs" // of declared topics and groups, and of the cluster if it has a section
	pruneQueues  = "queues"  // without their topics
	pruneUsers   = "users"
	pruneACLs    = "acls"
	pruneQuotas  = "quotas"
)

// PruneKinds returns the valid elements of Options.Prune.
func PruneKinds() []string {
	return []string{pruneTopics, pruneConfigs, pruneQueues, pruneUsers, pruneACLs, pruneQuotas}
}

func (p *planner) prunes(kind string) bool { return slices.Contains(p.options.Prune, kind) }

func (p *planner) mayPrune(kind, name string) bool {
	return p.prunes(kind) && p.options.Scope.match(name)
}

// checkPruning refuses to prune by files that look incomplete.
func (p *planner) checkPruning() {
	if len(p.options.Prune) == 0 {
		return
	}
	for _, end := range p.manifest.unterminated { // the positions of last lines without a line break
		p.mistakes.addf(end, "the last line has no line break, so the file may be cut off; refusing to prune")
	}
	for _, kind := range p.options.Prune {
		if kind != pruneConfigs && !p.manifest.sections[kind] {
			p.mistakes.addf(position{}, "refusing to prune %s, because no file has that section; "+
				"to delete all of them, write %[1]s: []", kind)
		}
	}
}

// undeclaredTopics returns the names of the existing topics that the manifest lacks, sorted.
func (p *planner) undeclaredTopics() []string {
	isDeclared := map[string]bool{}
	for _, t := range p.manifest.topics {
		isDeclared[t.name] = true
	}
	for _, q := range p.manifest.queues {
		isDeclared[q.topic.name] = true
		isDeclared[q.deadLetterTopic()] = true
	}
	return slices.DeleteFunc(sortedKeys(p.topics), func(name string) bool {
		return isDeclared[name] || p.workerTopics.match(name)
	})
}

// planTopicDeletions prunes only the user's topics, and only if their names suggest no other owner.
func (p *planner) planTopicDeletions(ctx context.Context) error {
	if !p.prunes(pruneTopics) {
		return nil
	}
	undeclared := slices.DeleteFunc(p.undeclaredTopics(), func(name string) bool {
		return !p.options.Scope.match(name)
	})
	query := ownership.Query{Topics: undeclared, ForChange: true, WithQueues: true}
	owners := ownership.Find(ctx, p.cluster.Admin, query)
	if err := cmp.Or(owners.Unread[ownership.Queue], owners.Unread[ownership.Mirror]); err != nil {
		return fmt.Errorf("find the topics of queues and mirrors, which must not be pruned: %w", err)
	}
	protected := p.cluster.Admin.ProtectedTopics(ctx, undeclared)
	uses := map[string][]string{} // by topic
	for _, use := range ownership.FindUses(ctx, p.cluster.Admin, undeclared) {
		for _, topic := range use.Topics {
			uses[topic] = append(uses[topic], use.Phrase+" it")
		}
	}
	for _, name := range undeclared {
		switch owner := owners.Topics[name]; {
		case owner.IsInternal, owner.Resembles == ownership.Cluster, owner.Resembles == ownership.Tool:
		case slices.Contains(protected, name):
			p.notef("topic %s is kept, because it is protected", name)
		case owner.Resembles == ownership.Application:
			p.notef("topic %s is kept, because it is named like one of a streams application", name)
		case owner.Kind != ownership.User:
			p.notef("topic %s is kept, because it belongs to %v", name, owner)
		default:
			p.planTopicDeletion(ctx, name, uses[name])
		}
	}
	return nil
}

// planQueueDeletions leaves the topics of a queue, which a later run can prune as ordinary topics.
func (p *planner) planQueueDeletions(ctx context.Context) error {
	if !p.prunes(pruneQueues) {
		return nil
	}
	groups, err := p.cluster.Admin.GroupConfigs(ctx)
	if err != nil {
		return fmt.Errorf("list the queues: %w", err)
	}
	for _, name := range sortedKeys(groups) {
		isQueue := len(queue.ParseConfigs(name, groups[name]).Topics) > 0
		switch {
		case !isQueue, !p.options.Scope.match(name):
		case slices.ContainsFunc(p.manifest.queues, func(q declaredQueue) bool { return q.spec.Name == name }):
		case slices.ContainsFunc(p.manifest.groups, func(g group) bool { return g.name == name }):
			p.notef("queue %s is kept, because its group is declared", name)
		default:
			p.planQueueDeletion(name)
		}
	}
	return nil
}

func (p *planner) planQueueDeletion(name string) {
	c := &Change{Action: Delete, Kind: "queue", Name: name, Details: []string{"its topics are kept"}, isPruned: true}
	p.addChange(c, func(ctx context.Context, validateOnly bool) error {
		_, err := queue.Delete(ctx, p.cluster.Admin, name, queue.DeleteOptions{ValidateOnly: validateOnly})
		if errors.Is(err, queue.ErrHasRecords) {
			hint := "to delete it anyway, run: moldau queue delete " + humanize.ShellWord(name) + " --force"
			return &admin.Error{Message: err.Error(), Hint: hint}
		}
		// If the group is gone, another client was first, and the rest is planned again.
		return concurrentIf(err, kerr.GroupIDNotFound)
	})
}

func (p *planner) planTopicDeletion(ctx context.Context, name string, uses []string) {
	c := &Change{Action: Delete, Kind: "topic", Name: name, Details: uses, isPruned: true}
	isUnused := !p.hasRecords(ctx, name) // nothing was ever written to it
	if !isUnused {
		c.Risks = []Risk{{Text: "the records of the topic are lost", DataLoss: []string{name}}}
	}
	t := p.topics[name]
	p.addChange(c, func(ctx context.Context, validateOnly bool) error {
		if validateOnly {
			return p.cluster.checkMayDeleteTopic(ctx, name)
		}
		// Time has passed since the plan, perhaps at a prompt. Nobody has agreed to lose the
		// records that may have arrived meanwhile.
		if isUnused && !p.options.AllowDataLoss.match(name) {
			if err := p.cluster.checkStillUnused(ctx, t); err != nil {
				return concurrentIf(err, kerr.UnknownTopicOrPartition)
			}
		}
		// If the topic is gone, another client was first, and the rest is planned again.
		return concurrentIf(p.cluster.deleteTopic(ctx, t), kerr.UnknownTopicOrPartition)
	})
}

func (c Cluster) checkMayDeleteTopic(ctx context.Context, name string) error {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	req.IncludeTopicAuthorizedOperations = true
	resp, err := req.RequestWith(ctx, c.Admin.Kafka)
	if err != nil {
		return admin.TranslateFor(err, name)
	}
	for _, t := range resp.Topics {
		// permits tests the operation's bit in the authorized operations (KIP-430). A topic that
		// the caller could describe for the plan has an error only if it has changed since. The
		// deletion then reports that.
		if t.ErrorCode == 0 && !permits(t.AuthorizedOperations, access.Delete) {
			return admin.TranslateError(kerr.TopicAuthorizationFailed, name, "DELETE permission is required")
		}
	}
	return nil
}

func (c Cluster) checkStillUnused(ctx context.Context, t *existingTopic) error {
	partitions, err := c.Admin.SelectPartitions(ctx, []string{*t.Topic}, nil /* selected */)
	if err != nil {
		return err
	}
	ends, err := c.Admin.ListOffsets(ctx, partitions, admin.TimestampLatest, admin.ReadUncommitted)
	if err != nil {
		return err
	}
	for _, partition := range partitions[*t.Topic] {
		// ListOffsets has succeeded, so no end should be missing. One that is counts as records.
		if end := ends.Lookup(*t.Topic, partition); end == nil || *end > 0 {
			return errors.New("it has received records since the plan was made")
		}
	}
	return nil
}

// deleteTopic deletes by ID, so that it spares a later topic of the same name.
func (c Cluster) deleteTopic(ctx context.Context, t *existingTopic) error {
	name := *t.Topic
	listed := kadm.TopicDetails{name: {Topic: name, ID: t.TopicID}}
	_, err := c.Admin.DeleteTopicsByID(ctx, listed, admin.DeleteTopicOptions{})
	return err
}
