package admin

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/proto/ident"
)

// QualifyPrincipal accepts the name of a user in the place of its principal: it turns alice into
// User:alice.
func QualifyPrincipal(name string) string {
	kind, _, hasKind := strings.Cut(name, ":")
	if !hasKind || strings.Contains(kind, "=") { // a distinguished name may contain a colon
		return "User:" + name
	}
	return name
}

// CheckACL rejects an ACL that is invalid, or that the brokers would accept although it does not do
// what it seems to.
func CheckACL(a access.ACL) error {
	if err := a.Check(); err != nil {
		return &Error{Message: err.Error()}
	}
	return cmp.Or(CheckPrincipal(a.Principal), CheckHost(a.Host), CheckResourceName(a))
}

// CheckNewACL rejects an ACL with a name that is most likely a list or a pattern, and so would match nobody. Such a
// name is possible, so an ACL that exists already is not checked.
func CheckNewACL(a access.ACL) error {
	_, name, _ := strings.Cut(a.Principal, ":")
	switch {
	case isListOfUsers(name):
		return &Error{Message: fmt.Sprintf("%q would be the name of one principal; create an ACL for each", name)}
	case isPattern(name):
		const rule = `would match only a literal *; name each principal, or write "*" for all`
		return &Error{Message: fmt.Sprintf("%q %s", name, rule)}
	case strings.Contains(a.Name, ","):
		const format = "%q would be the name of one %s; create an ACL for each"
		return &Error{Message: fmt.Sprintf(format, a.Name, a.Resource)}
	}
	return nil
}

func isListOfUsers(name string) bool {
	isDistinguished := strings.Contains(name, "=") // such as CN=*.example.com,O=Shop
	return !isDistinguished && strings.ContainsAny(name, ",;")
}

func isPattern(name string) bool { return name != access.Wildcard && strings.HasSuffix(name, "*") }

// CheckPrincipal rejects a principal that no client can have.
func CheckPrincipal(principal string) error {
	switch kind, name, _ := strings.Cut(principal, ":"); {
	case principal == "User:" || principal == access.GroupPrefix:
		return &Error{Message: "the name of the principal is empty"}
	case kind != "User" && strings.EqualFold(kind, "User"):
		return wrongCaseError(principal, "User:"+name)
	case kind != "Group" && strings.EqualFold(kind, "Group"):
		return wrongCaseError(principal, access.GroupPrefix+name)
	case principal == access.GroupPrefix+access.Wildcard:
		return &Error{Message: "Group:* is no wildcard; name a group, or write User:* for everybody"}
	case kind != "User" && kind != "Group":
		return &Error{Message: fmt.Sprintf("%q matches no client; a principal starts with User: or Group:", principal)}
	case name != strings.TrimSpace(name):
		return &Error{Message: fmt.Sprintf("the name in %q starts or ends with a space", principal)}
	}
	return nil
}

func wrongCaseError(principal, correct string) error {
	const format = "%s matches no client, because principals are case-sensitive; write %s"
	return &Error{Message: fmt.Sprintf(format, principal, correct)}
}

// CheckHost rejects the host of an ACL unless it is the wildcard, an IP address or a CIDR range.
func CheckHost(host string) error {
	if host == access.Wildcard || access.ParseHost(host).IsValid() {
		return nil
	}
	return &Error{Message: fmt.Sprintf("%q is not an IP address or a CIDR range; host names are not resolved", host)}
}

// CheckResourceName rejects a name such as orders*. Kafka treats an asterisk as a wildcard only if it
// is the whole of a literal name. It also rejects what no topic's name can match, such as a list.
func CheckResourceName(a access.ACL) error {
	if a.Resource == access.Topic && strings.Contains(a.Name, ",") {
		return &Error{Message: fmt.Sprintf("%q is not a topic name", a.Name), Hint: "give each topic its own --topic"}
	}
	isWildcard := a.Name == access.Wildcard && a.Pattern == access.Literal
	isTopicName := a.Resource != access.Topic || isWildcard || ident.CheckTopicName(a.Name+"x") == nil ||
		ident.CheckTopicName(a.Name) == nil // a prefix may be a dot
	switch {
	case !isWildcard && strings.HasSuffix(a.Name, "*"):
	case !isTopicName:
		const rule = "whose names have only letters, digits, ., _ and -"
		return &Error{Message: fmt.Sprintf("%q matches no topic, %s", a.Name, rule)}
	case a.Name != strings.TrimSpace(a.Name):
		return &Error{Message: fmt.Sprintf("the name %q starts or ends with a space", a.Name)}
	default:
		return nil
	}
	return &Error{
		Message: fmt.Sprintf(`%q would match only a literal *; use a prefix without it, or "*" for all`, a.Name),
		Hint:    fmt.Sprintf("use --%s-prefix without the *", a.Resource),
	}
}
