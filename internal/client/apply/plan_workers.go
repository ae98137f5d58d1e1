package apply

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// deriveFromWorkers adds to the manifest the topics, queues and ACLs that its workers need. What a file declares
// takes precedence, and what exists stays as it is.
func (p *planner) deriveFromWorkers(ctx context.Context) error {
	m := p.manifest
	m.topics = slices.Clone(m.topics)
	m.queues = slices.Clone(m.queues)
	m.acls = slices.Clone(m.acls)
	m.workers = slices.Clone(m.workers)
	for i, w := range m.workers {
		if !w.ConsumesQueue {
			continue
		}
		topic, err := p.deriveQueue(ctx, w)
		if err != nil {
			return err
		}
		m.workers[i].ACLs = slices.Clone(w.ACLs)
		m.workers[i].Allow(access.Topic, topic, access.Read)
	}
	for _, w := range m.workers {
		p.deriveACLs(w)
	}
	return p.deriveTopics(ctx)
}

// deriveQueue returns the topic of a worker's queue. A new queue is ordered by key unless the file says
// otherwise, because an API that gets the changes of a row must get the last one last.
func (p *planner) deriveQueue(ctx context.Context, w worker) (topicName string, err error) {
	described, err := p.cluster.readConfigs(ctx, []resource{groupResource(w.name)})
	if err != nil {
		return "", err
	}
	consumed := queue.ParseConfigs(w.name, described[groupResource(w.name)].own).Topics
	i := slices.IndexFunc(p.manifest.queues, func(q declaredQueue) bool { return q.spec.Name == w.name })
	if i < 0 {
		i = len(p.manifest.queues)
		p.manifest.queues = append(p.manifest.queues, declaredQueue{at: w.at, spec: queue.Spec{Name: w.name}})
	}
	q := &p.manifest.queues[i]
	if q.spec.Topic == "" && !q.topic.hasProperties() {
		q.topic.name = cmp.Or(slices.Concat(w.Inputs, consumed, []string{w.name})...)
	}
	if len(w.Inputs) > 0 && w.Inputs[0] != q.topic.name {
		p.mistakes.addf(w.at, "%s reads %s, but its queue at %s has the topic %s", w, w.Inputs[0], q.at, q.topic.name)
	}
	if len(consumed) == 0 {
		q.spec.OrderByKey = cmp.Or(q.spec.OrderByKey, new(true))
	}
	return q.topic.name, nil
}

func (p *planner) deriveACLs(w worker) {
	user := p.manifest.userOf(w)
	if user == "" {
		const note = "the workers get no ACLs, because the file lacks run: {user: NAME}"
		if p.cluster.Username != "" && !slices.Contains(p.Notes, note) {
			p.notef(note)
		}
		return
	}
	for _, note := range slices.Compact(slices.Clone(w.Notes)) {
		p.noteAtf(w.at, "%s: %s", w, note)
	}
	for _, acl := range w.ACLs {
		acl.Principal = admin.QualifyPrincipal(user)
		p.manifest.acls = append(p.manifest.acls, declaredACL{at: w.at, ACL: acl, isDerived: true})
	}
}

// compareWorkers compares the workers with their running copies, or else with their last reports. It
// ignores what the caller may not read.
func (p *planner) compareWorkers(ctx context.Context) {
	reports := map[admin.ConnectorSystem][]admin.ConnectorStatus{}
	for _, w := range p.manifest.workers {
		if w.Revision == "" && w.Kind != admin.ConnectorPipe {
			continue
		}
		if reports[w.System] == nil {
			reports[w.System], _ = p.cluster.Admin.ListConnectors(ctx, w.System, time.Now())
		}
		i := slices.IndexFunc(reports[w.System], func(s admin.ConnectorStatus) bool { return s.Name == w.name })
		if i < 0 {
			p.refuseRenamedPipe(w, reports[w.System])
			continue
		}
		p.noteDroppedDestination(w, reports[w.System][i])
		if change := describeExpressionChange(reports[w.System][i], w.Needs); change != "" {
			p.noteAtf(w.at, "%s has a changed expression, which applies once it restarts: %s", w, change)
		}
	}
}

// refuseRenamedPipe keeps a new name from writing all records into a destination again.
func (p *planner) refuseRenamedPipe(w worker, reports []admin.ConnectorStatus) {
	if w.Kind != admin.ConnectorPipe || w.HasStart {
		return
	}
	for _, other := range reports {
		isOther := func(declared worker) bool { return declared.Kind == w.Kind && declared.name == other.Name }
		sharesInput := func(t admin.ConnectorTable) bool { return slices.Contains(w.Inputs, t.Topic) }
		sharesOutput := func(o Output) bool { return o.Like != nil && slices.Contains(other.Outputs, o.Name) }
		if slices.ContainsFunc(other.Tables, sharesInput) && slices.ContainsFunc(w.Outputs, sharesOutput) &&
			!slices.ContainsFunc(p.manifest.workers, isOther) {
			p.mistakes.addf(w.at, "%s is new, and would repeat what the pipe %s has written; keep that name, "+
				"or confirm this with from: start", w, other.Name)
		}
	}
}

func (p *planner) noteDroppedDestination(w worker, last admin.ConnectorStatus) {
	var kept Patterns
	for _, o := range w.Outputs {
		kept = append(kept, o.Name)
	}
	isNew := func(o Output) bool { return o.Like != nil && !slices.Contains(last.Outputs, o.Name) }
	isDropped := func(topic string) bool { return !kept.match(topic) }
	if slices.ContainsFunc(w.Outputs, isNew) && slices.ContainsFunc(last.Outputs, isDropped) {
		p.noteAtf(w.at, "%s has another destination, so it will not start; give it a new name to fill that topic, "+
			"or stop it and continue at its offsets after: moldau pipe forget %s", w, humanize.ShellWord(w.name))
	}
}

func describeExpressionChange(last admin.ConnectorStatus, needs Needs) string {
	isRevised := slices.ContainsFunc(last.Revisions, func(revision string) bool { return revision != needs.Revision })
	switch {
	case needs.Revision == "":
	case last.Expressions != needs.Expressions && (isRevised || last.Expressions != ""):
		return fmt.Sprintf("%s -> %s", cmp.Or(last.Expressions, "none"), cmp.Or(needs.Expressions, "none"))
	case isRevised:
		return "a string in " + needs.Expressions
	}
	return ""
}
