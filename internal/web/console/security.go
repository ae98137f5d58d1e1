package console

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/core/access"
)

func listUsers(s *session, r *http.Request) (any, error) { return s.admin.ListUsers(r.Context()) }

type passwordChange struct {
	Name, Password string
	Create         bool
}

func setPassword(ctx context.Context, s *session, req passwordChange) (any, error) {
	getPassword := func() (string, error) { return req.Password, nil }
	return s.admin.SetPassword(ctx, req.Name, getPassword, admin.PasswordOptions{Create: req.Create})
}

func deleteUser(ctx context.Context, s *session, req deletion) (any, error) {
	if req.Name == s.user {
		if err := req.require([]string{"this is your own user, so you can no longer log in"}); err != nil {
			return nil, err
		}
	}
	return nil, s.admin.DeleteUser(ctx, req.Name)
}

// listACLs returns the ACLs, and the operations of each resource type for the form that adds one.
// With the parameter topic, it returns those that apply to that topic, also by prefix or wildcard.
func listACLs(s *session, r *http.Request) (any, error) {
	acls, err := s.admin.ListACLs(r.Context())
	if errors.Is(err, kerr.SecurityDisabled) {
		return map[string]any{"disabled": true}, nil
	}
	if topic := r.FormValue("topic"); topic != "" {
		filter := access.Filter{
			Resource:   access.Topic,
			Name:       &topic,
			Pattern:    access.Match, // literal, prefixed and wildcard ACLs that apply to the name
			Operation:  access.AnyOperation,
			Permission: access.AnyPermission,
		}
		acls = slices.DeleteFunc(acls, func(a access.ACL) bool { return !filter.Matches(a) })
	}
	described := make([]admin.ACL, len(acls))
	for i, a := range acls {
		described[i] = admin.DescribeACL(a)
	}
	operations := map[string][]string{}
	for _, resource := range []access.Resource{access.Topic, access.Group, access.Cluster, access.TransactionalID} {
		for _, op := range append(slices.Clip(resource.Operations()), access.All) {
			operations[resource.String()] = append(operations[resource.String()], op.String())
		}
	}
	return map[string]any{"acls": described, "operations": operations}, err
}

func createACLs(ctx context.Context, s *session, req []admin.ACL) (any, error) {
	var acls []access.ACL
	for _, described := range req {
		described.Principal = admin.QualifyPrincipal(described.Principal)
		acl, err := parseACL(described)
		if err != nil {
			return nil, err
		}
		acls = append(acls, acl)
	}
	created, err := s.admin.CreateACLs(ctx, acls)
	if err == nil && created == 0 {
		return nil, admin.NoEffectf("these ACLs exist already")
	}
	return created, err
}

func deleteACL(ctx context.Context, s *session, req admin.ACL) (any, error) {
	acl, err := parseACL(req)
	if err != nil {
		return nil, err
	}
	return nil, s.admin.DeleteACLs(ctx, []access.ACL{acl})
}

// parseACL is the inverse of admin.DescribeACL.
func parseACL(a admin.ACL) (access.ACL, error) {
	acl := access.ACL{
		// Each pair of constants is the first and the last value that an ACL may have.
		Resource:   parseEnum(a.ResourceType, access.Topic, access.User),
		Pattern:    parseEnum(a.Pattern, access.Literal, access.Prefixed),
		Operation:  parseEnum(a.Operation, access.All, access.TwoPhaseCommit),
		Permission: parseEnum(a.Permission, access.Deny, access.Allow),
		Name:       a.Name,
		Principal:  a.Principal,
		Host:       a.Host,
	}
	if err := acl.Check(); err != nil {
		return acl, invalidf("%v", err)
	}
	return acl, nil
}

// parseEnum returns the value from first to last that has the name, or 0, which no ACL may contain.
func parseEnum[T interface {
	~int8
	String() string
}](name string, first, last T) T {
	for v := first; v <= last; v++ {
		if v.String() == name {
			return v
		}
	}
	return 0
}

func listQuotas(s *session, r *http.Request) (any, error) {
	return s.admin.ListQuotas(r.Context(), nil /* filter */, false /* exact */)
}

type newQuota struct {
	Entity     admin.QuotaEntity
	Key, Value string
}

func setQuota(ctx context.Context, s *session, req newQuota) (any, error) {
	value, err := admin.ParseQuotaValue(req.Key, req.Value)
	if err != nil {
		return nil, err
	}
	return nil, s.admin.SetQuotas(ctx, req.Entity, map[string]float64{req.Key: value})
}

type quotaKeys struct {
	Entity admin.QuotaEntity
	Keys   []string
}

func deleteQuotas(ctx context.Context, s *session, req quotaKeys) (any, error) {
	return s.admin.DeleteQuotas(ctx, req.Entity, req.Keys)
}
