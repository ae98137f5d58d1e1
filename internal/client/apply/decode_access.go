package apply

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/access"
)

var scramMechanisms = []string{config.ScramSHA256, config.ScramSHA512}

// decodeUser decodes one element of the section "users". As everywhere in the decoder, a mistake is
// added to d.mistakes with its position in the file, and decoding continues. d.object lists the
// allowed keys, and a field's value is nil if its key is absent.
func (d *decoder) decodeUser(item field) user {
	o := d.object(item, "name", "password", "mechanisms")
	u := user{at: o.at, name: d.decodeName(o, "name", "user")}
	d.checkUserName(o.at, u.name)
	for _, f := range d.oneOrMany(o.get("mechanisms")) {
		u.mechanisms = append(u.mechanisms, d.decodeEnum(f, scramMechanisms...))
	}
	u.mechanisms = slices.Compact(slices.Sorted(slices.Values(u.mechanisms)))
	if f := o.get("password"); f.value != nil {
		var err error
		if u.password, err = d.readPassword(f.value); err != nil {
			d.mistakes.addf(f.at, "the password of user %s: %w", u.name, err)
		}
	}
	return u
}

func (d *decoder) checkUserName(at position, name string) {
	if err := admin.CheckUserName(name); err != nil {
		d.mistakes.add(at, err)
	}
}

var usualVariableName = regexp.MustCompile(`^[A-Z_][A-Z0-9_]*$`)

// readPassword follows {env: NAME} or {file: PATH}. Its errors quote nothing that may be a password in
// the wrong place.
func (d *decoder) readPassword(n *yaml.Node) (string, error) {
	errForm := errors.New("expected {env: NAME} or {file: PATH}; the password itself does not belong in this file")
	if n.Kind != yaml.MappingNode || len(n.Content) != 2 {
		return "", errForm
	}
	source, name := n.Content[0].Value, followAlias(n.Content[1]).Value
	switch source {
	case "env":
		password := d.sources.Getenv(name)
		// The digest is a hash of all input, by which a node recognizes files that it has applied
		// before. readRelative adds a password file to it too. The cluster stores only a salted and
		// stretched hash of the digest.
		d.addToDigest(password)
		switch {
		case password != "":
			return onlyLine(password)
		case usualVariableName.MatchString(name):
			return "", fmt.Errorf("the environment variable %s is not set, or empty", name)
		}
		return "", errors.New("the environment variable is not set, or empty")
	case "file":
		content, err := d.readRelative(name)
		if withPath, ok := errors.AsType[*fs.PathError](err); ok {
			return "", fmt.Errorf("cannot read its file: %w", withPath.Err)
		}
		if err != nil {
			return "", err
		}
		return onlyLine(content)
	}
	return "", errForm
}

// onlyLine removes the line break that editors and echo add to a password.
func onlyLine(content string) (string, error) {
	password := strings.TrimRight(content, "\r\n")
	switch {
	case password == "":
		return "", errors.New("it is empty")
	case strings.ContainsAny(password, "\r\n"):
		return "", errors.New("it has more than one line")
	}
	return password, nil
}

// aclResourceFields are the fields that name the resources of an ACL, other than the cluster.
var aclResourceFields = []struct {
	name     string
	resource access.Resource
	pattern  access.Pattern
}{
	{"topic", access.Topic, access.Literal},
	{"topicPrefix", access.Topic, access.Prefixed},
	{"group", access.Group, access.Literal},
	{"groupPrefix", access.Group, access.Prefixed},
	{"transactionalId", access.TransactionalID, access.Literal},
	{"transactionalIdPrefix", access.TransactionalID, access.Prefixed},
}

// resourceFieldOf returns the field that names the resource of an ACL, or "".
func resourceFieldOf(acl access.ACL) string {
	for _, r := range aclResourceFields {
		if r.resource == acl.Resource && r.pattern == acl.Pattern {
			return r.name
		}
	}
	return ""
}

// decodeACLs returns an ACL for each combination of a resource, a host and an operation that the
// resource has. ACLs have no properties that could conflict, so entries may overlap.
func (d *decoder) decodeACLs(item field) (acls []declaredACL) {
	known := []string{"principal", "operations", "cluster", "host", "deny"}
	for _, r := range aclResourceFields {
		known = append(known, r.name)
	}
	o := d.object(item, known...)
	mistakesBefore := len(d.mistakes)
	// parseField gives nil for an absent or invalid field, and orZero turns that into the zero
	// value.
	principal := orZero(parseField(d, d.required(o, "principal"), parsePrincipal))
	operations := parseAll(d, d.required(o, "operations"), parseOperation)
	resources := d.decodeACLResources(o)
	hosts := []string{access.Wildcard}
	if o.has("host") {
		hosts = parseAll(d, o.get("host"), parseHost)
	}
	permission := access.Allow
	if orZero(parseField(d, o.get("deny"), parseBool)) {
		permission = access.Deny
	}
	if len(d.mistakes) > mistakesBefore {
		return nil
	}
	for _, a := range resources {
		a.Principal = principal
		a.Permission = permission
		countBefore := len(acls)
		for _, a.Operation = range operations {
			if a.Operation != access.All && !slices.Contains(a.Resource.Operations(), a.Operation) {
				continue
			}
			for _, a.Host = range hosts {
				acls = append(acls, declaredACL{at: o.at, ACL: a})
			}
		}
		if len(acls) == countBefore {
			d.mistakes.addf(o.at, "none of the operations applies to %s; it has %v",
				a.Resources(), a.Resource.Operations())
		}
	}
	for _, op := range operations {
		isUsed := slices.ContainsFunc(acls, func(a declaredACL) bool { return a.Operation == op })
		if !isUsed && len(acls) > 0 {
			d.mistakes.addf(o.at, "the operation %s applies to none of the resources", op)
		}
	}
	return acls
}

// decodeACLResources returns ACLs that have only a resource type, a pattern type and a name.
func (d *decoder) decodeACLResources(o object) (resources []access.ACL) {
	for _, r := range aclResourceFields {
		for _, f := range d.oneOrMany(o.get(r.name)) {
			acl := access.ACL{Resource: r.resource, Pattern: r.pattern, Name: d.text(f)}
			if err := admin.CheckResourceName(acl); err != nil {
				d.mistakes.addf(f.at, "%s: %v", r.name, err)
			}
			resources = append(resources, acl)
		}
	}
	if orZero(parseField(d, o.get("cluster"), parseBool)) {
		cluster := access.ACL{Resource: access.Cluster, Pattern: access.Literal, Name: access.ClusterName}
		resources = append(resources, cluster)
	}
	if len(resources) == 0 {
		d.mistakes.addf(o.at, "the ACL has no resource, such as topic, groupPrefix or cluster: true")
	}
	return resources
}

// parseAll parses one value, or a list that must not be empty.
func parseAll[T any](d *decoder, list field, parse func(string) (T, error)) (values []T) {
	for _, f := range d.oneOrMany(list) {
		values = append(values, orZero(parseField(d, f, parse)))
	}
	if list.value != nil && len(values) == 0 {
		d.mistakes.addf(list.at, "%s is empty", list.name)
	}
	return values
}

func parsePrincipal(text string) (string, error) {
	principal := admin.QualifyPrincipal(text)
	return principal, admin.CheckPrincipal(principal)
}

func parseOperation(text string) (access.Operation, error) {
	op, ok := access.ParseOperation(text)
	if !ok {
		return op, fmt.Errorf("%q is not read, write, create, delete, alter, describe, describe-configs, "+
			"alter-configs, cluster-action, idempotent-write or all", text)
	}
	return op, nil
}

func parseHost(text string) (string, error) { return text, admin.CheckHost(text) }
