package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/ownership"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/client/schemas"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/kit/units"
	"github.com/moldau/moldau/internal/schemaformat"
)

// Sections returns the names of the sections of a file.
func Sections() []string {
	return []string{"clusterConfigs", "topics", "queues", "groups", "users", "acls", "quotas", "schemas"}
}

// Export describes the cluster's resources in the given sections, as far as their names match the
// patterns in scope. The name of an ACL is that of its principal. Applying the document to the same
// cluster changes nothing. Users have no passwords, and subjects only their latest schema.
func Export(ctx context.Context, cluster Cluster, sections []string, scope Patterns) (*Document, error) {
	e := &exporter{cluster: cluster, scope: scope, Document: &Document{}}
	clusterID, topics, err := cluster.readTopics(ctx)
	if err != nil {
		return nil, err
	}
	e.topics = topics
	e.root.add("clusterId", clusterID)
	exporters := map[string]func(context.Context) ([]mapping, error){
		"topics":  e.exportTopics,
		"queues":  e.exportQueues,
		"groups":  e.exportGroups,
		"users":   e.exportUsers,
		"acls":    e.exportACLs,
		"quotas":  e.exportQuotas,
		"schemas": e.exportSubjects,
	}
	for _, section := range Sections() {
		if !slices.Contains(sections, section) {
			continue
		}
		var content any
		if section == "clusterConfigs" {
			content, err = e.exportClusterConfigs(ctx)
		} else {
			content, err = exporters[section](ctx)
		}
		if err != nil {
			return nil, fmt.Errorf("export %s (--only selects other sections): %w", section, err)
		}
		e.root.add(section, content)
	}
	return e.Document, nil
}

// exporter is the state of one call of Export. It builds each entry as a mapping, an ordered list
// of keys and values, whose method add omits an empty string or mapping, but not false or 0.
type exporter struct {
	*Document
	cluster Cluster
	scope   Patterns
	topics  map[string]*existingTopic
}

// noteUndeclarable notes the omission of something that the brokers accept, but that would be a
// mistake in a file.
func (e *exporter) noteUndeclarable(what string) {
	e.Notes = append(e.Notes, what+" is omitted, because a file cannot declare it")
}

// exportConfigs converts own, the configs that are set on a resource itself. It omits the temporary
// ones, and the keys that a file cannot declare.
func (e *exporter) exportConfigs(scope config.Scope, own map[string]string) (configs mapping) {
	for _, key := range sortedKeys(own) {
		if _, err := findKey(scope, key); err != nil {
			e.Notes = append(e.Notes, fmt.Sprintf("a config is omitted: %v", err))
		} else if !admin.IsTemporaryConfig(key) {
			configs = append(configs, pair{key, plainScalar(units.FormatValue(key, own[key]))})
		}
	}
	return configs
}

func (e *exporter) exportClusterConfigs(ctx context.Context) (mapping, error) {
	// The cluster's configs have the empty name, so only a pattern such as * selects them.
	if !e.scope.match(clusterResource.name) {
		return nil, nil
	}
	described, err := e.cluster.readConfigs(ctx, []resource{clusterResource})
	if err != nil {
		return nil, err
	}
	return e.exportConfigs(config.ScopeBroker, described[clusterResource].own), described[clusterResource].err
}

func (e *exporter) exportTopics(ctx context.Context) (all []mapping, err error) {
	var resources []resource
	names := slices.DeleteFunc(sortedKeys(e.topics), func(name string) bool { return !e.scope.match(name) })
	owners := ownership.Find(ctx, e.cluster.Admin, ownership.Query{Topics: names})
	for _, name := range names {
		switch owner := owners.Topics[name]; {
		case owner.IsInternal, owner.Resembles == ownership.Cluster: // its owner creates it
		case owner.Resembles == ownership.Application:
			e.Notes = append(e.Notes, fmt.Sprintf("topic %s is omitted, because it is named like one that a "+
				"streams application creates", name))
		default:
			resources = append(resources, topicResource(name))
		}
	}
	described, err := e.cluster.readConfigs(ctx, resources)
	if err != nil {
		return nil, err
	}
	running, err := e.cluster.readReassignments(ctx)
	if err != nil {
		return nil, err
	}
	for _, r := range resources {
		if errors.Is(described[r].err, kerr.UnknownTopicOrPartition) { // deleted since it was listed
			continue
		}
		if described[r].err != nil {
			return nil, described[r].err
		}
		var m mapping
		m.add("name", r.name)
		m.add("partitions", len(e.topics[r.name].Partitions))
		// Max is 0 if all partitions have the same number of replicas once their reassignments end.
		if replication := running.replicationOf(e.topics[r.name]); replication.Max == 0 {
			m.add("replicationFactor", replication.Min)
		}
		m.add("configs", e.exportConfigs(config.ScopeTopic, described[r].own))
		all = append(all, m)
	}
	return all, nil
}

// readGroups returns the groups in scope that have configs, sorted by name. Each group's configs
// are split into those that define a queue (Topics and Spec) and the rest (Other). A queue is a
// share group with its topic and its dead-letter topic.
func (e *exporter) readGroups(ctx context.Context) (groups []queue.Configs, err error) {
	configs, err := e.cluster.Admin.GroupConfigs(ctx)
	for _, name := range sortedKeys(configs) {
		if e.scope.match(name) {
			groups = append(groups, queue.ParseConfigs(name, configs[name]))
		}
	}
	return groups, err
}

func (e *exporter) exportQueues(ctx context.Context) (all []mapping, err error) {
	groups, err := e.readGroups(ctx)
	for _, g := range groups {
		if len(g.Topics) == 0 { // not a queue
			continue
		}
		if len(g.Topics) > 1 {
			e.Notes = append(e.Notes, fmt.Sprintf("queue %s has only the first of its topics", g.Spec.Name))
		}
		all = append(all, exportQueue(g.Spec))
	}
	return all, err
}

func exportQueue(spec queue.Spec) (m mapping) {
	m.add("name", spec.Name)
	if spec.Topic != spec.Name {
		m.add("topic", spec.Topic)
	}
	// A file cannot declare a queue without a dead-letter topic. If the config has been deleted,
	// applying the document gives the queue the default one.
	if spec.DeadLetterTopic != queue.DefaultDeadLetterTopic(spec.Name) {
		m.add("deadLetterTopic", spec.DeadLetterTopic)
	}
	if spec.Attempts != nil {
		m.add("attempts", *spec.Attempts)
	}
	m.add("backoff", formatDuration(spec.Backoff))
	m.add("backoffMax", formatDuration(spec.BackoffMax))
	m.add("lockDuration", formatDuration(spec.LockDuration))
	m.add("delay", formatDuration(spec.Delay))
	if spec.OrderByKey != nil {
		m.add("orderByKey", *spec.OrderByKey)
	}
	return m
}

// formatDuration is the reverse of parseDuration. It returns "" for nil.
func formatDuration(d *time.Duration) string {
	if d == nil {
		return ""
	}
	if *d%time.Second != 0 || *d == 0 {
		return strconv.FormatInt(d.Milliseconds(), 10) + "ms"
	}
	return units.Milliseconds.Format(d.Milliseconds())
}

func (e *exporter) exportGroups(ctx context.Context) (all []mapping, err error) {
	groups, err := e.readGroups(ctx)
	for _, g := range groups {
		if configs := e.exportConfigs(config.ScopeGroup, g.Other); len(configs) > 0 {
			all = append(all, mapping{{"name", g.Spec.Name}, {"configs", configs}})
		}
	}
	return all, err
}

func (e *exporter) exportUsers(ctx context.Context) (all []mapping, err error) {
	users, err := e.cluster.Admin.ListUsers(ctx)
	for _, u := range users {
		if !e.scope.match(u.Name) {
			continue
		}
		if admin.CheckUserName(u.Name) != nil {
			e.noteUndeclarable("user " + u.Name)
			continue
		}
		m := mapping{{"name", u.Name}}
		// A file that lists no mechanisms means both SCRAM mechanisms.
		if mechanisms := mechanismsOf(u); !slices.Equal(mechanisms, scramMechanisms) {
			m.add("mechanisms", mechanisms)
		}
		all = append(all, m)
	}
	if len(all) > 0 {
		e.Notes = append(e.Notes, "passwords cannot be exported; add them before you apply the users elsewhere")
	}
	return all, err
}

// exportACLs writes one entry for the ACLs that differ only in their operation.
func (e *exporter) exportACLs(ctx context.Context) (all []mapping, err error) {
	acls, err := e.cluster.Admin.ListACLs(ctx)
	if errors.Is(err, kerr.SecurityDisabled) {
		return nil, nil
	}
	var entries []access.ACL // without an operation
	operations := map[access.ACL][]string{}
	for _, acl := range acls {
		if !e.scope.match(strings.TrimPrefix(acl.Principal, "User:")) {
			continue
		}
		// Kafka also stores ACLs that match nothing, and ACLs for resource types that a file lacks.
		if !canDeclare(acl) {
			e.noteUndeclarable("the ACL " + acl.String())
			continue
		}
		operation := strings.ReplaceAll(strings.ToLower(acl.Operation.String()), "_", "-")
		// Without its operation, the ACL is the key of its entry.
		acl.Operation = 0
		if operations[acl] == nil {
			entries = append(entries, acl)
		}
		operations[acl] = append(operations[acl], operation)
	}
	slices.SortStableFunc(entries, func(a, b access.ACL) int { return strings.Compare(a.Principal, b.Principal) })
	for _, acl := range entries {
		m := mapping{{"principal", acl.Principal}, {"operations", operations[acl]}}
		if acl.Resource == access.Cluster {
			m.add("cluster", true)
		} else {
			m.add(resourceFieldOf(acl), acl.Name)
		}
		if acl.Host != access.Wildcard {
			m.add("host", acl.Host)
		}
		if acl.Permission == access.Deny {
			m.add("deny", true)
		}
		all = append(all, m)
	}
	return all, err
}

func (e *exporter) exportQuotas(ctx context.Context) (all []mapping, err error) {
	quotas, err := e.cluster.Admin.ListQuotas(ctx, nil /* filter */, false /* exact */)
	for _, q := range quotas {
		if !e.scope.match(scopeName(q.Entity)) {
			continue
		}
		if !canDeclareQuota(q.Entity) {
			e.noteUndeclarable("the quota of " + q.Entity.String())
			continue
		}
		var m, limits mapping
		// The reverse order puts "user" before "clientId".
		for _, field := range slices.Backward(sortedKeys(quotaEntityTypes)) {
			if name, hasType := q.Entity[quotaEntityTypes[field]]; hasType {
				m.add(field, *cmp.Or(name, new(defaultEntity)))
			}
		}
		for _, key := range sortedKeys(q.Values) {
			limits.add(key, plainScalar(formatQuota(key, q.Values[key])))
		}
		m.add("limits", limits)
		all = append(all, m)
	}
	return all, err
}

// canDeclareQuota reports whether a file can name the entity. There, an empty name, "*" and a name
// that starts with "User:" are mistakes, and defaultEntity stands for the default.
func canDeclareQuota(entity admin.QuotaEntity) bool {
	for _, name := range entity {
		if name != nil && slices.Contains([]string{"", defaultEntity}, *name) {
			return false
		}
	}
	return entity.Check() == nil
}

func (e *exporter) exportSubjects(ctx context.Context) (all []mapping, err error) {
	registry, err := e.cluster.Registry(ctx)
	if errors.Is(err, ErrNoRegistry) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	versions, err := registry.List(ctx, "" /* prefix */, true /* latestOnly */, false /* withDeleted */)
	if err != nil {
		return nil, err
	}
	defaults, err := registry.Settings(ctx, "" /* scope */)
	if err != nil {
		return nil, err
	}
	latest := map[string]int32{}
	for _, v := range versions {
		latest[v.Subject] = v.Number
	}
	versions = slices.DeleteFunc(versions, func(v schemas.Version) bool { return !e.scope.match(v.Subject) })
	settings := make([]schemas.Settings, len(versions))
	err = admin.ReadConcurrently(len(versions), func(i int) (err error) {
		settings[i], err = registry.Settings(ctx, versions[i].Subject)
		return err
	})
	if err != nil {
		return nil, err
	}
	for i, v := range versions {
		m := mapping{{"subject", v.Subject}, {"type", strings.ToLower(string(v.Language()))}}
		if settings[i].Level != defaults.Level {
			m.add("compatibility", settings[i].Level)
		}
		m.add("references", e.exportReferences(v.Subject, v.Schema, latest))
		m.add("schema", schemaformat.Indent(v.Language(), v.Text))
		all = append(all, m)
	}
	return all, nil
}

// exportReferences omits a version that is the latest, whose number would differ in another registry.
func (e *exporter) exportReferences(subject string, s schemas.Schema, latest map[string]int32) (all []mapping) {
	for _, r := range s.References {
		m := mapping{{"name", r.Name}, {"subject", r.Subject}}
		if r.Version != latest[r.Subject] {
			m.add("version", int(r.Version))
			e.Notes = append(e.Notes, fmt.Sprintf("subject %s refers to the older version %d of %s, which is "+
				"not exported; copy it to another cluster with: moldau schema import", subject, r.Version, r.Subject))
		}
		all = append(all, m)
	}
	return all
}
