package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/access"
)

// ACL is an access.ACL with names instead of numeric codes, for output.
type ACL struct {
	Permission   string `json:"permission"`
	Principal    string `json:"principal"`
	Operation    string `json:"operation"`
	ResourceType string `json:"resourceType"`
	Pattern      string `json:"pattern"`
	Name         string `json:"name"`
	Host         string `json:"host"`
}

// DescribeACL replaces the codes of a with their names.
func DescribeACL(a access.ACL) ACL {
	return ACL{
		Permission:   a.Permission.String(),
		Principal:    a.Principal,
		Operation:    a.Operation.String(),
		ResourceType: a.Resource.String(),
		Pattern:      a.Pattern.String(),
		Name:         a.Name,
		Host:         a.Host,
	}
}

// ListACLs returns all ACLs, sorted by resource and then by principal.
func (cl *Client) ListACLs(ctx context.Context) ([]access.ACL, error) {
	resp, err := (&kmsg.DescribeACLsRequest{
		ResourceType:        kmsg.ACLResourceTypeAny,
		ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
		Operation:           kmsg.ACLOperationAny,
		PermissionType:      kmsg.ACLPermissionTypeAny,
	}).RequestWith(ctx, cl.Kafka)
	if err != nil {
		return nil, Translate(err)
	}
	if err := aclError(resp.ErrorCode, resp.ErrorMessage); err != nil {
		return nil, err
	}
	var acls []access.ACL
	for _, r := range resp.Resources {
		for _, a := range r.ACLs {
			acls = append(acls, access.ACL{
				Resource:   access.Resource(r.ResourceType),
				Pattern:    access.Pattern(r.ResourcePatternType),
				Name:       r.ResourceName,
				Principal:  a.Principal,
				Host:       a.Host,
				Operation:  access.Operation(a.Operation),
				Permission: access.Permission(a.PermissionType),
			})
		}
	}
	slices.SortFunc(acls, access.Compare)
	return acls, nil
}

// aclsPerRequest is the number of ACLs that a controller changes in one request.
const aclsPerRequest = 10_000

// CreateACLs creates ACLs, or none if CheckACL rejects one. It returns how many of them did not exist. After
// another error, some may have been created.
func (cl *Client) CreateACLs(ctx context.Context, acls []access.ACL) (created int, err error) {
	for _, a := range acls {
		if err := CheckACL(a); err != nil {
			return 0, err
		}
	}
	existing, err := cl.ListACLs(ctx)
	if err != nil && !errors.Is(err, kerr.ClusterAuthorizationFailed) { // a DENY may cover only DESCRIBE
		return 0, err
	}
	for _, a := range slices.Compact(slices.SortedFunc(slices.Values(acls), access.Compare)) {
		if _, exists := slices.BinarySearchFunc(existing, a, access.Compare); exists {
			continue
		}
		if err := CheckNewACL(a); err != nil {
			return 0, err
		}
		created++
	}
	// The list may be behind a deletion, so the request has them all.
	return created, cl.CopyACLs(ctx, acls)
}

// CopyACLs creates ACLs as they are, even those that have no effect.
func (cl *Client) CopyACLs(ctx context.Context, acls []access.ACL) error {
	for chunk := range slices.Chunk(acls, aclsPerRequest) {
		req := kmsg.NewPtrCreateACLsRequest()
		for _, a := range chunk {
			req.Creations = append(req.Creations, kmsg.CreateACLsRequestCreation{
				ResourceType:        kmsg.ACLResourceType(a.Resource),
				ResourceName:        a.Name,
				ResourcePatternType: kmsg.ACLResourcePatternType(a.Pattern),
				Principal:           a.Principal,
				Host:                a.Host,
				Operation:           kmsg.ACLOperation(a.Operation),
				PermissionType:      kmsg.ACLPermissionType(a.Permission),
			})
		}
		resp, err := req.RequestWith(ctx, cl)
		if err != nil {
			return Translate(err)
		}
		for _, r := range resp.Results {
			if err := aclError(r.ErrorCode, r.ErrorMessage); err != nil {
				return err
			}
		}
	}
	cl.AwaitPropagation(ctx) // until every live broker has applied the change
	return nil
}

// DeleteACLs deletes exactly the given ACLs. After an error, some may have been deleted.
func (cl *Client) DeleteACLs(ctx context.Context, acls []access.ACL) error {
	for chunk := range slices.Chunk(acls, aclsPerRequest) {
		req := kmsg.NewPtrDeleteACLsRequest()
		for _, a := range chunk {
			req.Filters = append(req.Filters, kmsg.DeleteACLsRequestFilter{
				ResourceType:        kmsg.ACLResourceType(a.Resource),
				ResourceName:        &a.Name,
				ResourcePatternType: kmsg.ACLResourcePatternType(a.Pattern),
				Principal:           &a.Principal,
				Host:                &a.Host,
				Operation:           kmsg.ACLOperation(a.Operation),
				PermissionType:      kmsg.ACLPermissionType(a.Permission),
			})
		}
		resp, err := req.RequestWith(ctx, cl)
		if err != nil {
			return Translate(err)
		}
		if err := firstDeletionError(resp); err != nil {
			return err
		}
	}
	cl.AwaitPropagation(ctx)
	return nil
}

// firstDeletionError returns the first error of a filter, or of an ACL that a filter has matched.
func firstDeletionError(resp *kmsg.DeleteACLsResponse) error {
	for _, filter := range resp.Results {
		if err := aclError(filter.ErrorCode, filter.ErrorMessage); err != nil {
			return err
		}
		for _, matched := range filter.MatchingACLs {
			if err := aclError(matched.ErrorCode, matched.ErrorMessage); err != nil {
				return err
			}
		}
	}
	return nil
}

func aclError(code int16, message *string) error {
	switch err := kerr.ErrorForCode(code); {
	case errors.Is(err, kerr.SecurityDisabled):
		return &Error{
			Message: "the cluster does not enforce ACLs",
			Hint:    "set authorizer.class.name=" + config.StandardAuthorizer + " and super.users on every node",
			Err:     err,
		}
	case errors.Is(err, kerr.InvalidRequest) && message != nil: // the code's description blames the client library
		return &Error{Message: *message, Err: err}
	case err != nil && message != nil:
		return TranslateError(err, "" /* topic */, *message)
	default:
		return Translate(err)
	}
}

// Explanation says whether the cluster would allow an action, and why.
type Explanation struct {
	Principal    string   `json:"principal"`
	MemberOf     []string `json:"memberOf,omitempty"` // the groups that its token is assumed to list
	Host         string   `json:"host,omitempty"`
	Operation    string   `json:"operation"`
	ResourceType string   `json:"resourceType"`
	Name         string   `json:"name"`
	Allowed      bool     `json:"allowed"`
	Rule         string   `json:"rule"` // what has decided, in words
	// ACL is the ACL that allows or denies the action, if one does. Missing is the narrowest ACL that
	// would allow it, if it is denied for the lack of one.
	ACL     *ACL     `json:"acl,omitempty"`
	Missing *ACL     `json:"missing,omitempty"`
	Notes   []string `json:"notes"`
}

// ExplainActions decides actions as a broker would, from the cluster's ACLs and that broker's
// config. An action without a host stands for a client to which only the ACLs for every host apply.
// If its principal is a group, it stands for a member who has no ACLs of their own.
func (cl *Client) ExplainActions(ctx context.Context, actions []access.Action) (explanations []Explanation, err error) {
	acls, err := cl.ListACLs(ctx)
	if errors.Is(err, kerr.SecurityDisabled) {
		for _, a := range actions {
			explanations = append(explanations, explain(a, access.AllowAll{}.Authorize(a)))
		}
		return explanations, nil
	}
	if err != nil {
		return nil, err
	}
	var index access.Index // an immutable set of ACLs, as the authorizer searches it
	for _, a := range acls {
		if a.Resource.Operations() != nil { // a later release of Kafka may have more types
			index = index.Add(a)
		}
	}
	policy, policyErr := cl.AuthorizerPolicy(ctx)
	for _, a := range actions {
		decided := asMember(a)
		ignoresGroups := policyErr == nil && !policy.UsesGroups
		hasIgnoredGroups := ignoresGroups && decided.Groups != nil
		if ignoresGroups {
			decided.Groups = nil
		}
		decision := policy.Decide(&index, decided)
		explanation := explain(a, decision)
		if hasIgnoredGroups {
			explanation.Notes = append(explanation.Notes, GroupsIgnored)
		}
		if !ignoresGroups && decision.Reason == access.NoMatchingACL {
			explanation.Notes = append(explanation.Notes, groupNotes(acls, decided)...)
		}
		if policyErr != nil {
			explanation.Notes = append(explanation.Notes,
				"super.users and allow.everyone.if.no.acl.found are assumed to be unset: "+policyErr.Error())
		}
		if decision.Reason == access.NoMatchingACL && policy.AllowIfNoACL {
			explanation.Notes = append(explanation.Notes,
				"allow.everyone.if.no.acl.found does not apply, because the resource has other ACLs")
		}
		if decision.Reason != access.SuperUser {
			explanation.Notes = append(explanation.Notes, hostNotes(acls, decided, decision)...)
		}
		explanations = append(explanations, explanation)
	}
	return explanations, nil
}

// GroupsIgnored says why the ACLs of groups have no effect.
const GroupsIgnored = "ACLs for groups have no effect until the brokers have the setting " + config.GroupsClaimKey

// asMember replaces a group in the place of the principal with a member of that group.
func asMember(a access.Action) access.Action {
	if group, isGroup := strings.CutPrefix(a.Principal, access.GroupPrefix); isGroup {
		a.Principal = ""
		a.Groups = access.NewGroups(append([]string{group}, a.Groups.Names()...))
	}
	return a
}

// groupNotes names the ACLs that would allow a denied action to the members of other groups. The cluster
// does not know the groups of a user.
func groupNotes(acls []access.ACL, a access.Action) (notes []string) {
	for _, acl := range acls {
		if !acl.IsForGroup() || acl.Resource != a.Resource {
			continue
		}
		member := a
		member.Principal = acl.Principal
		index := (access.Index{}).Add(acl)
		if new(access.Policy).Decide(&index, asMember(member)).Allowed {
			notes = append(notes, fmt.Sprintf("a member of %s is allowed by: %s", acl.Principal, acl))
		}
	}
	return notes
}

func explain(a access.Action, d access.Decision) Explanation {
	e := Explanation{
		Principal:    a.Principal,
		MemberOf:     a.Groups.Names(),
		Host:         a.Host,
		Operation:    a.Operation.String(),
		ResourceType: a.Resource.String(),
		Name:         a.Name,
		Allowed:      d.Allowed,
		Rule:         d.Rule(),
		Notes:        []string{},
	}
	// The decision has an ACL only if one has matched the action.
	if d.ACL != nil {
		decisive := DescribeACL(*d.ACL)
		e.ACL = &decisive
	} else if !d.Allowed {
		missing := DescribeACL(access.ACL{
			Resource:   a.Resource,
			Pattern:    access.Literal,
			Name:       a.Name,
			Principal:  a.Principal,
			Host:       access.Wildcard,
			Operation:  a.Operation,
			Permission: access.Allow,
		})
		e.Missing = &missing
	}
	return e
}

// hostNotes names the ACLs that would change the decision for a client on another host. It skips an
// explicit denial, which no other ACL can override.
func hostNotes(acls []access.ACL, a access.Action, d access.Decision) (notes []string) {
	for _, acl := range acls {
		agreesWithDecision := (acl.Permission == access.Allow) == d.Allowed
		isDeniedExplicitly := !d.Allowed && d.ACL != nil
		if acl.Host == access.Wildcard || acl.Resource != a.Resource || agreesWithDecision || isDeniedExplicitly {
			continue
		}
		anyHost := acl
		anyHost.Host = access.Wildcard
		// The ACL is tested alone and for every host, to see whether all else in it matches the
		// action.
		index := (access.Index{}).Add(anyHost)
		matchesAction := new(access.Policy).Decide(&index, a).ACL != nil
		if matchesAction {
			notes = append(notes, fmt.Sprintf("a client in %s also matches: %s", acl.Host, acl))
		}
	}
	return notes
}

// AuthorizerPolicy reads the authorizer's settings from one broker.
func (cl *Client) AuthorizerPolicy(ctx context.Context) (p access.Policy, err error) {
	brokers, err := cl.Kadm.BrokerMetadata(ctx)
	if err != nil {
		return p, Translate(err)
	}
	// The controller that Metadata names is always a live broker.
	entries, err := cl.DescribeConfigs(ctx, kmsg.ConfigResourceTypeBroker,
		strconv.Itoa(int(brokers.Controller)), nil /* keys */, false /* withDefaults */)
	if err != nil {
		return p, err
	}
	for _, e := range entries {
		switch {
		case e.Key == config.GroupsClaimKey:
			p.UsesGroups = e.Value != nil && strings.TrimSpace(*e.Value) != ""
		case e.Key != "super.users" && e.Key != "allow.everyone.if.no.acl.found":
		case e.Value == nil:
			return access.Policy{}, errors.New("the broker hides their values")
		case e.Key == "super.users":
			p.SuperUsers = config.SplitSuperUsers(*e.Value)
		default:
			p.AllowIfNoACL = strings.EqualFold(*e.Value, "true")
		}
	}
	return p, nil
}
