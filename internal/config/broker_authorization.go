package config

import (
	"strings"

	"github.com/moldau/moldau/internal/kit/redact"
)

// StandardAuthorizer is the value of authorizer.class.name that turns ACLs on (KIP-801).
const StandardAuthorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"

// NoAuthorizer is the value that turns ACLs off in a cluster that has enforced them. An empty one does not,
// because an unset variable of a template looks the same.
const NoAuthorizer = "none"

const authorizerKey = "authorizer.class.name"

// GroupsClaimKey is the broker key that names the claim with the groups of an OAuth login.
const GroupsClaimKey = "moldau.sasl.oauthbearer.groups.claim.name"

// authorizationKeys are the broker keys for ACLs and the audit log. A row has the name, the type,
// the default, the valid values, how the key can be changed, whether it has an effect, and the
// description.
var authorizationKeys = []keyDef{
	{"allow.everyone.if.no.acl.found", TypeBoolean, "false", anyValue, static, implemented,
		"Whether every principal may access a resource that has no ACLs; otherwise only super users may."},
	{"authorizer.class.name", TypeString, "", anyValue, static, implemented,
		"Set it to " + StandardAuthorizer + " to enforce ACLs; " +
			"none allows every request, as does empty if ACLs were never enforced."},
	{"moldau.audit.log.file", TypeString, "", anyValue, static, implemented,
		"File for the audit log, with one JSON object per line; empty writes audit events to the node's log."},
	{"moldau.audit.log.file.bytes", TypeLong, "104857600", atLeast(65536), static, implemented,
		"Size at which the audit log file is rotated, in bytes; nine older files are kept."},
	{GroupsClaimKey, TypeString, "", anyValue, static, implemented,
		"Claim of an OAuth token that lists the user's groups, such as groups or realm_access.roles. " +
			"ACLs for Group:NAME then apply to them; empty ignores groups."},
	{"super.users", TypeString, "", anyValue, static, implemented,
		"Principals that may do everything, separated by semicolons, such as User:admin;User:node. " +
			"It must include the nodes."},
}

// Authorization configures ACLs and the audit log.
type Authorization struct {
	Enabled        bool
	IsOmitted      bool     // the key is absent or empty, which differs from NoAuthorizer
	SuperUsers     []string // principals of the form type:name
	AllowIfNoACL   bool
	GroupsClaim    string // empty: logins have no groups
	AuditFile      string // empty: the node's log
	AuditFileBytes int64
}

// DeniesByDefault reports whether only super users may do what no ACL allows.
func (a *Authorization) DeniesByDefault() bool { return a.Enabled && !a.AllowIfNoACL }

// UsesGroups reports whether OAuth logins have the groups that their tokens list.
func (a *Authorization) UsesGroups() bool { return a.GroupsClaim != "" }

func (r *reader) readAuthorization(b *Broker) {
	authorizer := strings.TrimSpace(r.get(authorizerKey))
	b.Authorization = Authorization{
		// Any other class is rejected later, because its rules would not be enforced.
		Enabled:        authorizer == StandardAuthorizer,
		IsOmitted:      authorizer == "",
		SuperUsers:     SplitSuperUsers(r.get("super.users")),
		AllowIfNoACL:   r.boolean("allow.everyone.if.no.acl.found"),
		GroupsClaim:    strings.TrimSpace(r.get(GroupsClaimKey)),
		AuditFile:      strings.TrimSpace(r.get("moldau.audit.log.file")),
		AuditFileBytes: r.i64("moldau.audit.log.file.bytes"),
	}
	if path, isJSONPath := strings.CutPrefix(b.Authorization.GroupsClaim, "$."); isJSONPath {
		r.fail("%s is the name of a claim, not a JSONPath; write %s", GroupsClaimKey, abbreviate(path))
	}
	for _, principal := range b.Authorization.SuperUsers {
		if !strings.Contains(principal, ":") {
			r.fail("super.users lists %q, which is not a principal; write User:%[1]s", abbreviate(principal))
		} else if strings.Contains(principal, ",User:") {
			r.fail("super.users lists %q as one principal; separate principals with semicolons", abbreviate(principal))
		} else if strings.HasPrefix(principal, "Group:") && b.Authorization.UsesGroups() {
			r.fail("super.users lists %q, but a group cannot be a super user; remove it, and give it ACLs instead",
				abbreviate(principal))
		}
	}
}

// SplitSuperUsers returns the principals in a value of super.users. The separator is a semicolon,
// because distinguished names contain commas.
func SplitSuperUsers(value string) (principals []string) {
	for principal := range strings.SplitSeq(value, ";") {
		if principal := trim(principal); principal != "" {
			principals = append(principals, principal)
		}
	}
	return principals
}

// Hidden replaces a secret in output.
const Hidden = redact.Hidden

// Redact returns value, or Hidden if the key is a password or is unknown (C-38). It hides the
// secrets inside a URL too. A broker key may have a listener prefix.
func Redact(scope Scope, name, value string) string {
	if scope == ScopeBroker {
		name = baseName(name) // without the listener prefix
	}
	k, ok := Lookup(scope, name)
	if !ok || k.Sensitive() {
		return Hidden
	}
	return k.redactURL(value)
}

// redactURL hides the secrets inside value if the key holds URLs.
func (k *Key) redactURL(value string) string {
	if strings.HasSuffix(k.Name, ".url") || strings.HasSuffix(k.Name, ".endpoint") {
		return redact.URL(value)
	}
	return value
}
