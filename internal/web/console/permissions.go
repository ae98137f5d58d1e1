package console

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// permissionsTimeout is short, because a page waits for its permissions before it shows anything.
const permissionsTimeout = time.Second

// action is something that a page offers only to a user who may do it. The brokers still authorize each
// request.
type action struct {
	isChange bool
	allOf    []wire.Permission
	anyOf    []wire.Permission // one of them is needed, unless it is empty
}

// viewing and changing return an action that needs all the permissions. A read-only console offers
// no changes.
func viewing(needs ...wire.Permission) action  { return action{allOf: needs} }
func changing(needs ...wire.Permission) action { return action{isChange: true, allOf: needs} }

func changingWithEither(a, b wire.Permission) action {
	return action{isChange: true, anyOf: []wire.Permission{a, b}}
}

func permissionOn(r access.Resource, name string, op access.Operation) wire.Permission {
	return wire.Permission{Operation: int8(op), Resource: int8(r), Name: name}
}

func onCluster(op access.Operation) wire.Permission {
	return permissionOn(access.Cluster, access.ClusterName, op)
}

func onAnyTopic(op access.Operation) wire.Permission {
	return wire.Permission{Operation: int8(op), Resource: int8(access.Topic), AnyName: true}
}

// listActions returns the actions on the cluster, and on the topic, group or subject with a name.
func (c *Console) listActions(name string) map[string]action {
	onTopic := func(op access.Operation) wire.Permission { return permissionOn(access.Topic, name, op) }
	onGroup := func(op access.Operation) wire.Permission { return permissionOn(access.Group, name, op) }
	onSubject := func(op access.Operation) wire.Permission {
		return permissionOn(access.Topic, topicOfSubject(name), op)
	}
	// A redrive of dead letters commits its position as the offsets of a second group.
	readRedriveGroup := permissionOn(access.Group, queue.RedriveGroup(name), access.Read)
	actions := map[string]action{
		"describeCluster":        viewing(onCluster(access.Describe)),
		"describeClusterConfigs": viewing(onCluster(access.DescribeConfigs)),
		"alterCluster":           changing(onCluster(access.Alter)),
		"alterClusterConfigs":    changing(onCluster(access.AlterConfigs)),
		"readConnectors":         {anyOf: readStatusTopics()},

		"createTopic":          changingWithEither(onAnyTopic(access.Create), onCluster(access.Create)),
		"undeleteTopic":        changing(onCluster(access.Alter), onAnyTopic(access.Write)),
		"readRecords":          viewing(onTopic(access.Read)),
		"describeTopicConfigs": viewing(onTopic(access.DescribeConfigs)),
		"produce":              changing(onTopic(access.Write)),
		"resend":               changing(onAnyTopic(access.Write)),
		"alterTopicConfigs":    changing(onTopic(access.AlterConfigs)),
		"addPartitions":        changing(onTopic(access.Alter)),
		"deleteRecords":        changing(onTopic(access.Delete)),
		"deleteTopic":          changingWithEither(onTopic(access.Delete), onCluster(access.Delete)),

		"registerSubject":  changing(onAnyTopic(access.Write)),
		"registerVersion":  changing(onSubject(access.Write)),
		"setCompatibility": changing(onSubject(access.AlterConfigs)),
		"deleteSubject":    changing(onSubject(access.Delete)),

		"resetOffsets": changing(onGroup(access.Read), onAnyTopic(access.Read)),
		"deleteGroup":  changing(onGroup(access.Delete)),
		"redrive":      changing(onGroup(access.Read), readRedriveGroup, onAnyTopic(access.Read)),
	}
	if c.external != nil { // the ACLs of this cluster do not apply to another registry
		for _, name := range []string{"registerSubject", "registerVersion", "setCompatibility", "deleteSubject"} {
			actions[name] = changing() // needs no permission
		}
	}
	if ident.IsInternalTopic(name) { // only the coordinators change it
		for _, change := range []string{"produce", "addPartitions", "deleteRecords", "deleteTopic"} {
			delete(actions, change)
		}
	}
	return actions
}

func readStatusTopics() (permissions []wire.Permission) {
	for _, system := range admin.ConnectorSystems() {
		permissions = append(permissions, permissionOn(access.Topic, system.StatusTopic(), access.Read))
	}
	return permissions
}

// topicOfSubject returns the topic whose ACLs apply to a subject.
func topicOfSubject(subject string) string {
	if topic, ok := strings.CutSuffix(subject, "-value"); ok {
		return topic
	}
	return strings.TrimSuffix(subject, "-key")
}

func (c *Console) describePermissions(s *session, r *http.Request) (any, error) {
	return c.decideActions(r.Context(), s, c.listActions(r.FormValue("name"))), nil
}

// mayDescribeCluster lets the sampling leave out requests whose denials would fill the audit log.
func (c *Console) mayDescribeCluster(ctx context.Context, s *session) bool {
	const name = "describeCluster"
	return c.decideActions(ctx, s, map[string]action{name: viewing(onCluster(access.Describe))})[name]
}

// decideActions reports which actions to offer. If the broker does not answer in time, it assumes every
// permission, so that the console stays usable in an outage.
func (c *Console) decideActions(ctx context.Context, s *session, actions map[string]action) map[string]bool {
	var needed []wire.Permission
	for _, a := range actions {
		needed = append(needed, slices.Concat(a.allOf, a.anyOf)...)
	}
	has := func(wire.Permission) bool { return true }
	if c.opt.Config.EnforcesACLs {
		ctx, cancel := context.WithTimeout(ctx, permissionsTimeout)
		defer cancel()
		if granted, err := s.admin.CheckPermissions(ctx, needed); err == nil {
			has = func(p wire.Permission) bool { return granted[p] }
		}
	}
	lacks := func(p wire.Permission) bool { return !has(p) }
	offered := map[string]bool{}
	for name, a := range actions {
		hasAll := !slices.ContainsFunc(a.allOf, lacks)
		hasOne := len(a.anyOf) == 0 || slices.ContainsFunc(a.anyOf, has)
		isTurnedOff := a.isChange && c.opt.Config.ReadOnly
		offered[name] = hasAll && hasOne && !isTurnedOff
	}
	return offered
}
