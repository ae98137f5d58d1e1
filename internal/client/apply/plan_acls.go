package apply

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/core/access"
)

// accessPlanner plans ACLs and users, and keeps the caller from locking itself out.
type accessPlanner struct {
	*planner
	acls         []access.ACL // that exist
	enforcesACLs bool
	policy       access.Policy // the authorizer's settings; zero if unknown
	// isPolicyKnown is false for Apache Kafka, which hides super.users, and if reading it has failed
	// for any other reason.
	isPolicyKnown bool
	// checkMayAlter returns an error if the caller may not change ACLs and users. Their requests have no
	// mode that only validates.
	checkMayAlter func() error
}

// planAccess plans the changes of ACLs and users. To prune means to delete what the files do not
// declare.
func (p *planner) planAccess(ctx context.Context) error {
	hasACLs := len(p.manifest.acls) > 0 || p.prunes(pruneACLs)
	a := &accessPlanner{planner: p}
	a.checkMayAlter = sync.OnceValue(func() error { return p.cluster.checkMayAlter(ctx) })
	if hasACLs || p.prunes(pruneUsers) {
		if err := a.readACLs(ctx); err != nil {
			return err
		}
	}
	users, err := a.readUsers(ctx)
	if err != nil {
		return err
	}
	// In this order, a run that stops halfway allows nothing that is denied both before and after
	// it, except that a user who is yet to be deleted has the new ALLOW ACLs for User:*.
	allows, denials := a.findACLsToPrune()
	if a.enforcesACLs {
		a.planACLCreations()
	}
	a.planACLDeletions(allows)
	a.planUserDeletions(users)
	a.planACLDeletions(denials)
	return a.planUsers(ctx, users)
}

func (a *accessPlanner) readACLs(ctx context.Context) error {
	var err error
	a.acls, err = a.cluster.Admin.ListACLs(ctx)
	a.enforcesACLs = !errors.Is(err, kerr.SecurityDisabled)
	if err != nil && a.enforcesACLs {
		return fmt.Errorf("list the ACLs: %w", err)
	}
	if !a.enforcesACLs && len(a.manifest.acls) > 0 && !a.manifest.acls[0].isDerived { // those come last
		// The declared ACLs cannot be created, because the cluster has no authorizer.
		a.reportUnsatisfiable(a.manifest.acls[0].at, err)
	}
	a.policy, err = a.cluster.Admin.AuthorizerPolicy(ctx)
	a.isPolicyKnown = err == nil
	return nil
}

func (c Cluster) checkMayAlter(ctx context.Context) error {
	req := kmsg.NewPtrDescribeClusterRequest()
	req.IncludeClusterAuthorizedOperations = true
	resp, err := req.RequestWith(ctx, c.Admin.Kafka)
	// permits tests the bit of an operation, and is also true if the broker has not sent the field.
	if err == nil && !permits(resp.ClusterAuthorizedOperations, access.Alter) {
		err = admin.TranslateError(kerr.ClusterAuthorizationFailed, "" /* topic */, "ALTER permission is required")
	}
	return admin.Translate(err)
}

func (a *accessPlanner) planACLCreations() {
	isPresent := map[access.ACL]bool{}
	// before has the existing ACLs of the cluster resource, which decide who may change ACLs.
	var before, existing access.Index
	for _, acl := range a.acls {
		isPresent[acl] = true
		if a.policy.AllowIfNoACL && canDeclare(acl) {
			existing = existing.Add(acl)
		}
		if acl.Resource == access.Cluster {
			before = before.Add(acl)
		}
	}
	var created []access.ACL
	var changes []*Change
	for _, declared := range denialsFirst(a.manifest.acls) {
		if isPresent[declared.ACL] {
			continue
		}
		if err := a.policy.CheckCreation(declared.ACL); err != nil {
			a.mistakes.add(declared.at, err)
		}
		c := &Change{Action: Create, Kind: "acl", Name: declared.String(), at: declared.at}
		if err := admin.CheckNewACL(declared.ACL); err != nil && !a.acceptRisk(c, Risk{Text: err.Error()}) {
			continue
		}
		if declared.isDerived && a.policy.AllowIfNoACL && !hasACLFor(&existing, declared.ACL) {
			const text = "with allow.everyone.if.no.acl.found, others then lose their access to its resource"
			if !a.acceptRisk(c, Risk{Text: text}) {
				continue
			}
		}
		isPresent[declared.ACL] = true
		created = append(created, declared.ACL)
		changes = append(changes, c)
	}
	isForGroup := func(acl access.ACL) bool { return acl.IsForGroup() }
	if a.isPolicyKnown && !a.policy.UsesGroups && slices.ContainsFunc(created, isForGroup) {
		a.notef("%s", admin.GroupsIgnored)
	}
	for i, acl := range created {
		// A node that applies the files at startup has no permission of a user to lose.
		if !a.options.isStartup && a.mayLockOut(acl, before, created) {
			changes[i].Risks = []Risk{{Text: "it may take away your own permission to change ACLs"}}
		}
	}
	a.addACLStep(changes, created, a.cluster.Admin.CopyACLs)
}

// denialsFirst orders ACLs for a list that needs several requests, or that a broker applies one by one.
func denialsFirst(acls []declaredACL) []declaredACL {
	var denials, allows []declaredACL
	for _, acl := range acls {
		if acl.Permission == access.Deny {
			denials = append(denials, acl)
		} else {
			allows = append(allows, acl)
		}
	}
	return append(denials, allows...)
}

// mayLockOut reports whether one of the created ACLs may keep the caller from listing or changing ACLs.
// before holds those of the cluster resource that exist.
func (a *accessPlanner) mayLockOut(acl access.ACL, before access.Index, created []access.ACL) bool {
	if acl.Resource != access.Cluster || slices.Contains(a.policy.SuperUsers, a.callerPrincipal()) {
		return false
	}
	if acl.Permission == access.Deny {
		mayApply := a.cluster.Username == "" || a.appliesToCaller(acl)
		return mayApply && slices.Contains([]access.Operation{access.All, access.Alter, access.Describe}, acl.Operation)
	}
	// With allow.everyone.if.no.acl.found, the first ACL of the cluster excludes all whom it does
	// not name. That risk goes unreported if the authorizer's settings could not be read.
	alter := access.Action{
		Principal: a.callerPrincipal(),
		Operation: access.Alter,
		Resource:  access.Cluster,
		Name:      access.ClusterName,
	}
	isOpen := a.policy.AllowIfNoACL && a.policy.Decide(&before, alter).Reason == access.NoACL
	keepsCaller := func(other access.ACL) bool { return a.appliesToCaller(other) && makesAdministrator(other) }
	return isOpen && !slices.ContainsFunc(created, keepsCaller)
}

// callerPrincipal returns the principal of the caller's SASL login. It matches no ACL if the
// caller's name is unknown, as with a certificate or a token.
func (a *accessPlanner) callerPrincipal() string { return "User:" + a.cluster.Username }

func (a *accessPlanner) appliesToCaller(acl access.ACL) bool {
	return acl.Principal == a.callerPrincipal() || acl.Principal == access.WildcardPrincipal
}

// makesAdministrator reports whether an ACL allows changing ACLs.
func makesAdministrator(acl access.ACL) bool {
	allowsAlter := acl.Operation == access.Alter || acl.Operation == access.All
	return acl.Resource == access.Cluster && acl.Permission == access.Allow && allowsAlter
}

// canDeclare reports whether a file can have an ACL. Kafka also stores ACLs that match nothing, and those
// of delegation tokens.
func canDeclare(acl access.ACL) bool {
	_, hostErr := parseHost(acl.Host)
	principal, principalErr := parsePrincipal(acl.Principal)
	isValid := hostErr == nil && principalErr == nil && principal == acl.Principal
	hasOperation := acl.Operation == access.All || slices.Contains(acl.Resource.Operations(), acl.Operation)
	isCluster := acl.Resource == access.Cluster && acl.Pattern == access.Literal
	// A file has fields only for topics, groups and transactional IDs, and refuses a name such as
	// "a*".
	isNamed := resourceFieldOf(acl) != "" && admin.CheckResourceName(acl) == nil
	return isValid && hasOperation && (isCluster || isNamed)
}

// addACLStep changes ACLs in one request, so that no ALLOW takes effect without the DENY that limits it.
func (a *accessPlanner) addACLStep(
	changes []*Change, acls []access.ACL, send func(context.Context, []access.ACL) error,
) {
	// A step is first called with validateOnly, while planning. It returns an error or nil for each
	// change.
	a.addStep(changes, func(ctx context.Context, validateOnly bool) []error {
		if !validateOnly {
			return slices.Repeat([]error{send(ctx, acls)}, len(changes))
		}
		var refusal mistakes // has the line of the first change, so that it is reported once
		if err := a.checkMayAlter(); err != nil {
			refusal.addf(changes[0].at, "cannot %s: %w", changes[0], err)
		}
		return slices.Repeat([]error{refusal.join()}, len(changes))
	})
}
