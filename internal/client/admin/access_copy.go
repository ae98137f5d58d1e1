package admin

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/core/access"
)

// AccessCopy is what CopyAccess has copied, or would copy.
type AccessCopy struct {
	ACLs   []ACL    `json:"acls"`
	Quotas []Quotas `json:"quotas"`
	// MissingUsers have SCRAM credentials only in the source. Credentials cannot be read, and so
	// cannot be copied.
	MissingUsers []string `json:"missingUsers"`
	Warnings     []string `json:"warnings,omitempty"`
}

// CopyAccess adds the ACLs and quotas of source to this cluster. It reads everything before it changes
// anything, and deletes nothing.
func (cl *Client) CopyAccess(ctx context.Context, source *Client, isDryRun bool) (AccessCopy, error) {
	result := AccessCopy{ACLs: []ACL{}, MissingUsers: []string{}}
	acls, err := source.ListACLs(ctx)
	if errors.Is(err, kerr.SecurityDisabled) {
		result.Warnings = append(result.Warnings, "the source has no authorizer, and so no ACLs")
	} else if err != nil {
		return result, err
	}
	if len(acls) > 0 {
		existing, err := cl.ListACLs(ctx)
		if err != nil {
			return result, err
		}
		acls = slices.DeleteFunc(acls, func(a access.ACL) bool {
			_, exists := slices.BinarySearchFunc(existing, a, access.Compare)
			return exists
		})
	}
	for _, a := range acls {
		result.ACLs = append(result.ACLs, DescribeACL(a))
	}
	if result.Quotas, err = source.ListQuotas(ctx, nil /* filter */, false /* exact */); err != nil {
		return result, err
	}
	if result.MissingUsers, err = cl.missingUsers(ctx, source); err != nil {
		result.Warnings = append(result.Warnings, "the SCRAM users cannot be compared: "+err.Error())
	}
	if isDryRun {
		return result, nil
	}
	// The denials come first, so that an interruption leaves nobody with more rights than in the source.
	denials := slices.DeleteFunc(slices.Clone(acls), func(a access.ACL) bool { return a.Permission != access.Deny })
	if err := cl.CopyACLs(ctx, denials); err != nil {
		return result, err
	}
	if err := cl.CopyACLs(ctx, acls); err != nil {
		return result, err
	}
	for _, q := range result.Quotas {
		if err := cl.alterQuotasUnchecked(ctx, q.Entity, q.Values, nil /* remove */); err != nil {
			return result, err
		}
	}
	return result, nil
}

func (cl *Client) missingUsers(ctx context.Context, source *Client) ([]string, error) {
	missing := []string{}
	theirs, err := source.ListUsers(ctx)
	if err != nil {
		return missing, err
	}
	ours, err := cl.ListUsers(ctx)
	if err != nil {
		return missing, err
	}
	for _, user := range theirs {
		if !slices.ContainsFunc(ours, func(u User) bool { return u.Name == user.Name }) {
			missing = append(missing, user.Name)
		}
	}
	return missing, nil
}
