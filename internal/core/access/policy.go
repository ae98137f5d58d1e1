package access

import (
	"fmt"
	"slices"

	"github.com/moldau/moldau/internal/core/metadata/tree"
)

// Policy holds the settings of Kafka's StandardAuthorizer (KIP-801).
type Policy struct {
	SuperUsers   []string // super.users
	AllowIfNoACL bool     // allow.everyone.if.no.acl.found
	// UsesGroups is set if OAuth logins have groups. Decide does not depend on it, because a controller
	// applies the groups that a broker has forwarded.
	UsesGroups bool
}

// CheckCreation returns an error if the policy does not accept a new ACL that is otherwise valid.
//
// A group cannot be denied anything. Whether a token lists a group often depends on the scopes that
// the client has asked for, and a login with a password has no groups at all.
func (p *Policy) CheckCreation(a ACL) error {
	if p.UsesGroups && a.DeniesGroup() {
		return fmt.Errorf("cannot deny %.100s anything, because a token that does not list the group would "+
			"escape the ACL; deny its users, or allow only other groups", a.Principal)
	}
	return nil
}

// Decision is the result of an authorization and the reason for it.
type Decision struct {
	Allowed bool
	Reason  Reason
	ACL     *ACL // set if Reason is MatchingACL; must not be modified
}

// Reason is the step of the authorization that made a decision.
type Reason int8

// The reasons, in the order of the steps.
const (
	NoAuthorizer  Reason = iota // authorization is turned off
	SuperUser                   // the principal is a super user
	NotLoaded                   // the node has not loaded the ACLs yet
	MatchingACL                 // an ACL denies the action, or else one allows it
	NoMatchingACL               // the resource has ACLs, but none for this action
	NoACL                       // the resource has no ACLs, so Policy.AllowIfNoACL applies
)

// Rule describes the ACL or the setting that made the decision.
func (d Decision) Rule() string {
	switch d.Reason {
	case NoAuthorizer:
		return "authorizer.class.name is not set"
	case SuperUser:
		return "the principal is in super.users"
	case NotLoaded:
		return "only super.users are authorized until the node has loaded the ACLs"
	case MatchingACL:
		return d.ACL.String()
	case NoACL:
		if d.Allowed {
			return "the resource has no ACLs, and allow.everyone.if.no.acl.found is true"
		}
	}
	return "no ACL allows it"
}

// Decide decides an action (S-32). acls is nil while they are not loaded. The Index is a radix tree
// of resource names, whose nodes hold lists of entries. An entry is an ACL with its parsed host.
func (p *Policy) Decide(acls *Index, a Action) Decision {
	switch {
	case slices.Contains(p.SuperUsers, a.Principal):
		return Decision{Allowed: true, Reason: SuperUser}
	case acls == nil:
		return Decision{Reason: NotLoaded}
	case a.AnyName: // asks about any resource of the type instead of a named one
		return p.decideAnyName(acls, &a)
	}
	return p.decideName(acls, &a, a.Name)
}

// decideName decides a for the resource with the given name. Of several ACLs that allow it, the
// decision names the most specific. The groups count only if no ACL of the user has matched, so
// they cannot override a denial.
func (p *Policy) decideName(acls *Index, a *Action, name string) Decision {
	d := Decision{Allowed: p.AllowIfNoACL, Reason: NoACL}
	// applicable yields the ACLs that match the name, from the least to the most specific pattern.
	// Each list is sorted by principal.
	for list := range acls.applicable(a.Resource, name) {
		if tree.Len(list) == 0 {
			continue
		}
		if d.Reason == NoACL {
			d = Decision{Reason: NoMatchingACL}
		}
		for _, principal := range [...]string{WildcardPrincipal, a.Principal} {
			for _, e := range tree.From(list, entryKey{principal: principal}) {
				if e.Principal != principal {
					break
				}
				if !e.covers(a) {
					continue
				}
				d = Decision{Allowed: e.Permission == Allow, Reason: MatchingACL, ACL: &e.ACL}
				if !d.Allowed {
					return d
				}
			}
		}
	}
	if d.Reason == NoMatchingACL && a.Groups != nil {
		if acl := findGroupPermission(acls, a, name); acl != nil {
			return Decision{Allowed: true, Reason: MatchingACL, ACL: acl}
		}
	}
	return d
}

// findGroupPermission returns the most specific ACL that allows a to one of its groups, or nil. A
// token may list hundreds of groups, of which a resource has ACLs for few, so it iterates over those.
func findGroupPermission(acls *Index, a *Action, name string) (found *ACL) {
	for list := range acls.applicable(a.Resource, name) {
		for _, e := range tree.From(list, entryKey{principal: GroupPrefix}) {
			if !e.IsForGroup() {
				break
			}
			if e.Permission == Allow && a.Groups.Includes(e.Principal) && e.covers(a) {
				found = &e.ACL
			}
		}
	}
	return found
}

// covers reports whether the entry applies to the operation and the host of a.
func (e *entry) covers(a *Action) bool {
	return e.coversOperation(a.Operation) && e.coversHost(a.Host)
}

func (e *entry) coversHost(host string) bool {
	return e.Host == Wildcard || e.Host == host || e.hosts.Contains(parseAddr(host))
}

// unusedSuffix turns a prefix into a resource name that no more specific ACL matches in practice.
const unusedSuffix = "\x00"

// decideAnyName decides whether a is allowed on some resource of its type (S-36). It tries a name
// that only wildcard ACLs match, and then a name for each ACL that allows the action.
func (p *Policy) decideAnyName(acls *Index, a *Action) Decision {
	d := p.decideName(acls, a, unusedSuffix)
	if d.Allowed || d.Reason == MatchingACL {
		return d
	}
	acls.roots[a.Resource].walk(nil /* principal */, func(e *entry) bool {
		coversUser := e.Principal == a.Principal || e.Principal == WildcardPrincipal
		coversPrincipal := coversUser || a.Groups.Includes(e.Principal)
		if e.Permission == Allow && coversPrincipal && e.covers(a) {
			name := e.Name
			if e.Pattern == Prefixed {
				name += unusedSuffix
			}
			d = p.decideName(acls, a, name)
		}
		return !d.Allowed
	})
	return d
}
