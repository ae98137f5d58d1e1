package apply

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"

	"github.com/moldau/moldau/internal/client/admin"
)

// Options says what a plan may contain. With the zero value, it deletes nothing and loses no data.
type Options struct {
	// Prune holds the kinds of things to delete if the manifest, which is the content of the files,
	// does not declare them: topics, configs, queues (share groups), users, acls or quotas.
	Prune []string
	// Scope limits Prune to the names that match. The name of an ACL is that of its principal.
	Scope Patterns
	// DeletionsMax is the most things that Apply deletes. A longer list suggests an incomplete file.
	DeletionsMax int
	// AllowDataLoss holds the topics whose records a change may delete.
	AllowDataLoss Patterns
	// AllowBreaking holds the streams applications whose state added partitions may make unusable.
	AllowBreaking []string
	// CompareOnly omits the validation by the brokers, which needs the permissions to make the changes.
	CompareOnly bool

	// isStartup means that a node applies the manifest, with no one to ask. The manifest may be older than
	// the cluster, so a change with a risk, or one that cannot be made, is skipped with a note.
	isStartup bool
}

// Patterns match names as a shell matches files, as in "orders-*".
type Patterns []string

func (ps Patterns) match(name string) bool {
	return slices.ContainsFunc(ps, func(pattern string) bool {
		matches, _ := path.Match(pattern, name) // a malformed pattern matches nothing
		return matches || pattern == "*"        // also with a slash in the name
	})
}

// A Plan holds the changes that make a cluster match a manifest. Its JSON encoding is the output of
// `moldau apply -o json`, and contains no passwords.
type Plan struct {
	ClusterID string    `json:"clusterId"`
	Changes   []*Change `json:"changes"` // in the order in which they are made
	Notes     []string  `json:"notes"`   // differences that stay, and likely mistakes

	cluster  Cluster
	manifest *Manifest
	options  Options
	steps    []step
	// hasUnsatisfiable means that the notes of a comparison have a difference that no change can
	// remove.
	hasUnsatisfiable bool
}

// An Action is what a change does.
type Action string

// The actions.
const (
	Create Action = "create"
	Update Action = "update"
	Delete Action = "delete"
)

// A Status says how far a change has got.
type Status string

// The statuses. A change that has failed may have been made in part, or after a timeout in full.
const (
	Planned Status = "planned"
	Done    Status = "done"
	Failed  Status = "failed"
	// Overtaken means that another client has changed the same thing first. What it has left to do follows
	// as further changes.
	Overtaken Status = "overtaken"
)

// A Change creates, updates or deletes one thing.
type Change struct {
	Action  Action   `json:"action"`
	Kind    string   `json:"kind"` // cluster, topic, queue, group, subject, quota, acl or user
	Name    string   `json:"name"`
	Details []string `json:"details,omitempty"`
	Source  string   `json:"source,omitempty"` // file:line
	Risks   []Risk   `json:"risks,omitempty"`
	// MayBeNeedless marks a password that is set because it cannot be compared.
	MayBeNeedless bool   `json:"mayBeNeedless,omitempty"`
	Status        Status `json:"status"`
	Error         string `json:"error,omitempty"`

	at       position
	isPruned bool // it deletes the thing or one of its configs
}

func (c *Change) String() string { return fmt.Sprintf("%s %s %s", c.Action, c.Kind, c.Name) }

// A Risk is a consequence of a change that a later change cannot undo.
type Risk struct {
	Text string `json:"text"`
	// DataLoss holds the topics that may lose records.
	DataLoss []string `json:"dataLoss,omitempty"`

	refusal error // nil unless the options forbid the change
}

// A step makes changes with one request, or one operation of package admin.
type step struct {
	changes []*Change
	send    sender
}

// A sender makes or validates changes, and returns the outcome of each.
type sender func(ctx context.Context, validateOnly bool) []error

// HasDrift reports whether the cluster is known to differ from the manifest.
func (p *Plan) HasDrift() bool {
	return p.hasUnsatisfiable || slices.ContainsFunc(p.Changes, func(c *Change) bool { return !c.MayBeNeedless })
}

// NeedsConfirmation reports whether the plan deletes something or has a risk.
func (p *Plan) NeedsConfirmation() bool {
	return slices.ContainsFunc(p.Changes, func(c *Change) bool { return c.isPruned || len(c.Risks) > 0 })
}

// planner holds the state of NewPlan.
type planner struct {
	*Plan
	mistakes mistakes
	// manifest has what the workers need, besides that of the Plan.
	manifest *Manifest
	// workerTopics matches the topics that workers use.
	workerTopics Patterns

	topics     map[string]*existingTopic // the cluster's topics, by name
	endOffsets admin.Offsets             // of all partitions; nil until hasRecords needs them
	// overrides holds, by topic, the keys that the plan sets, so that the topic no longer inherits them.
	overrides map[string][]string
}

// NewPlan compares a cluster with a manifest. It changes nothing. The error joins a *Mistake for each
// declaration that cannot be applied, or says why the cluster could not be read.
func NewPlan(ctx context.Context, cluster Cluster, manifest *Manifest, options Options) (*Plan, error) {
	plan := &Plan{Changes: []*Change{}, Notes: []string{}, cluster: cluster, manifest: manifest, options: options}
	p := &planner{Plan: plan, manifest: new(*manifest), overrides: map[string][]string{}}
	var err error
	if p.ClusterID, p.topics, err = cluster.readTopics(ctx); err != nil {
		return nil, err
	}
	p.checkClusterID()
	p.checkPruning() // refuses to delete by files that look incomplete
	if len(p.mistakes) > 0 {
		return nil, p.mistakes.join()
	}
	// This is also the order of the changes. Data is deleted after all else that concerns it has
	// succeeded, and the caller's access changes last.
	for _, planPart := range []func(context.Context) error{
		p.deriveFromWorkers,
		p.planTopics,
		// A queue is a share group (KIP-932) with its topic and its dead-letter topic.
		p.planQueues,
		p.planGroups,
		p.planSubjects,
		p.planQuotas,
		p.planQueueDeletions,
		p.planTopicDeletions,
		p.planAccess, // ACLs and users
	} {
		if err := planPart(ctx); err != nil {
			return nil, err
		}
	}
	p.compareWorkers(ctx)
	// These add notes about names that look misspelled, and about retentions that seem to lack a
	// unit.
	p.noteTypos()
	p.noteMissingUnits()
	if !options.CompareOnly {
		p.validateSteps(ctx)
	}
	if len(p.mistakes) > 0 {
		return nil, p.mistakes.join()
	}
	return plan, nil
}

func (p *planner) checkClusterID() {
	for _, declared := range p.manifest.clusterIDs {
		if declared.id != p.ClusterID {
			p.mistakes.add(declared.at, &admin.Error{
				Message: fmt.Sprintf("the file is for the cluster %s, but this is %s", declared.id, p.ClusterID),
				Hint:    "check --bootstrap-server and --context; to apply the file here, change or remove clusterId",
			})
		}
	}
}

// validateSteps has the brokers check each change, including the permission to make it.
func (p *planner) validateSteps(ctx context.Context) {
	verdicts := admin.ReadEach(p.steps, func(s step) []error { return s.send(ctx, true /* validateOnly */) })
	for n, s := range p.steps {
		for i, err := range verdicts[n] {
			if err == nil || errors.Is(err, errConcurrentChange) { // Apply plans again after another client's change
				continue
			}
			// An error that has its own positions in the files keeps them.
			if located := mistakesIn(err); len(located) > 0 {
				p.mistakes = append(p.mistakes, located...)
				continue
			}
			p.mistakes.addf(s.changes[i].at, "cannot %s: %w", s.changes[i], err)
		}
	}
}

func (p *planner) addStep(changes []*Change, send sender) {
	if len(changes) == 0 {
		return
	}
	for _, c := range changes {
		c.Source = c.at.String()
		c.Status = Planned
	}
	p.Changes = append(p.Changes, changes...)
	p.steps = append(p.steps, step{changes: changes, send: send})
}

// addChange adds a step with one change.
func (p *planner) addChange(c *Change, send func(ctx context.Context, validateOnly bool) error) {
	p.addStep([]*Change{c}, func(ctx context.Context, validateOnly bool) []error {
		return []error{send(ctx, validateOnly)}
	})
}

// notef adds a note about something that no file declares.
func (p *planner) notef(format string, args ...any) { p.noteAtf(position{}, format, args...) }

func (p *planner) noteAtf(at position, format string, args ...any) {
	p.Notes = append(p.Notes, (&Mistake{at: at, Err: fmt.Errorf(format, args...)}).Error())
}

// acceptRisk adds a risk to a change. It returns false if the part of the change that has it must
// be skipped.
func (p *planner) acceptRisk(c *Change, risk Risk) bool {
	// A node that is starting has nobody to confirm the risk.
	if p.options.isStartup {
		p.noteAtf(c.at, "%s %s: skipped, because %s; run 'moldau apply' to confirm it", c.Kind, c.Name, risk.Text)
		return false
	}
	c.Risks = append(c.Risks, risk)
	return true
}

// reportUnsatisfiable reports a declaration that no change can satisfy, such as fewer partitions
// than the topic has. For a comparison, that is a difference like any other.
func (p *planner) reportUnsatisfiable(at position, err error) {
	text := err.Error()
	if hinted, ok := errors.AsType[*admin.Error](err); ok && hinted.Hint != "" {
		text += "; " + hinted.Hint
	}
	switch {
	case p.options.isStartup:
		p.noteAtf(at, "skipped, because %s", text)
	case p.options.CompareOnly:
		p.noteAtf(at, "%s", text)
		p.hasUnsatisfiable = true
	default:
		p.mistakes.add(at, err)
	}
}

// hasRecords reports whether anything was ever written to a topic, or may have been.
func (p *planner) hasRecords(ctx context.Context, topic string) bool {
	if p.endOffsets == nil {
		p.endOffsets = p.readEndOffsets(ctx)
	}
	return slices.ContainsFunc(p.topics[topic].Partitions, func(partition existingPartition) bool {
		end := p.endOffsets.Lookup(topic, partition.Partition)
		return end == nil || *end > 0
	})
}

// readEndOffsets omits the partitions whose leader does not answer.
func (p *planner) readEndOffsets(ctx context.Context) admin.Offsets {
	withLeader := map[string][]int32{}
	for name, t := range p.topics {
		for _, partition := range t.Partitions {
			if partition.Leader >= 0 && !t.IsInternal {
				withLeader[name] = append(withLeader[name], partition.Partition)
			}
		}
	}
	// The error can be ignored, because hasRecords assumes that a partition without an end offset
	// has records.
	ends, _ := p.cluster.Admin.ListOffsets(ctx, withLeader, admin.TimestampLatest, admin.ReadUncommitted)
	return ends
}
