package tlsconfig

import (
	"encoding/asn1"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// principalRules is a parsed ssl.principal.mapping.rules (KIP-371). The first matching rule applies.
type principalRules []principalRule

type principalRule struct {
	whole    *regexp.Regexp // pattern, anchored; nil for DEFAULT, which keeps the name
	pattern  *regexp.Regexp
	template string // in the syntax of regexp.Expand
	toCase   string // "L", "U" or ""
}

// ruleSyntax matches the first rule of a list and the comma after it.
var ruleSyntax = regexp.MustCompile(`^\s*(?:DEFAULT|RULE:((?:\\.|[^\\/])*)/((?:\\.|[^\\/])*)/([LU]?)/?)\s*(?:,\s*|$)`)

func parsePrincipalRules(text string) (principalRules, error) {
	if strings.TrimSpace(text) == "" {
		return principalRules{{}}, nil
	}
	var rules principalRules
	for text != "" {
		m := ruleSyntax.FindStringSubmatch(text)
		if m == nil {
			return nil, fmt.Errorf("%.100q is neither DEFAULT nor of the form RULE:pattern/replacement/[LU]", text)
		}
		text = text[len(m[0]):]
		if strings.HasPrefix(strings.TrimSpace(m[0]), "DEFAULT") {
			rules = append(rules, principalRule{})
			continue
		}
		pattern, err := regexp.Compile(m[1])
		rule := principalRule{pattern: pattern, toCase: m[3]}
		if err == nil {
			rule.whole, err = regexp.Compile(`^(?:` + m[1] + `)$`)
		}
		if err != nil {
			return nil, fmt.Errorf("%w; patterns have RE2 syntax, without lookaround and backreferences", err)
		}
		rule.template = expandTemplate(m[2], pattern.NumSubexp())
		rules = append(rules, rule)
	}
	return rules, nil
}

// replacementToken matches the parts of a Java replacement string that are not plain text.
var replacementToken = regexp.MustCompile(`\\.|\$\{\w+\}|\$\d*`)

// expandTemplate converts a Java replacement string for a pattern with that many groups. In Java, a
// reference ends after the last digit that still names a group. Kafka keeps other references as text.
func expandTemplate(replacement string, groups int) string {
	return replacementToken.ReplaceAllStringFunc(replacement, func(token string) string {
		if strings.HasPrefix(token, "${") {
			return token
		}
		for end := len(token); token[0] == '$' && end > 1; end-- {
			if n, err := strconv.Atoi(token[1:end]); err == nil && n <= groups {
				return "${" + strconv.Itoa(n) + "}" + token[end:]
			}
		}
		return strings.ReplaceAll(strings.TrimPrefix(token, `\`), "$", "$$")
	})
}

// apply returns the user name for a distinguished name.
func (rules principalRules) apply(dn string) (string, error) {
	for _, r := range rules {
		name := dn
		if r.whole != nil {
			if !r.whole.MatchString(dn) {
				continue
			}
			name = r.pattern.ReplaceAllString(dn, r.template)
		}
		switch {
		case name == "":
			return "", fmt.Errorf("ssl.principal.mapping.rules maps the certificate of %.200q to an empty name", dn)
		case r.toCase == "L":
			return strings.ToLower(name), nil
		case r.toCase == "U":
			return strings.ToUpper(name), nil
		}
		return name, nil
	}
	return "", fmt.Errorf("no rule of ssl.principal.mapping.rules matches the certificate of %.200q; add a rule, or DEFAULT", dn)
}

// attributeNames are the attribute types that RFC 2253 writes as keywords.
var attributeNames = map[string]string{
	"2.5.4.3": "CN", "2.5.4.6": "C", "2.5.4.7": "L", "2.5.4.8": "ST", "2.5.4.9": "STREET", "2.5.4.10": "O", "2.5.4.11": "OU",
	"0.9.2342.19200300.100.1.1": "UID", "0.9.2342.19200300.100.1.25": "DC",
}

// attributeSET is a relative distinguished name. encoding/asn1 takes the suffix for the ASN.1 type.
type attributeSET []struct {
	Type  asn1.ObjectIdentifier
	Value asn1.RawValue
}

// distinguishedName formats an encoded name exactly like Java's X500Principal.getName, because ACLs
// that were written for Kafka contain that text. pkix.Name.String reorders attributes and has other
// keywords. The result is empty if der is malformed.
func distinguishedName(der []byte) string {
	var name []attributeSET
	if _, err := asn1.Unmarshal(der, &name); err != nil {
		return ""
	}
	var parts []string
	for _, rdn := range slices.Backward(name) {
		var attributes []string
		for _, a := range rdn {
			keyword, known := attributeNames[a.Type.String()]
			if !known {
				keyword = a.Type.String()
			}
			var value string
			if _, err := asn1.Unmarshal(a.Value.FullBytes, &value); err != nil || !known {
				attributes = append(attributes, fmt.Sprintf("%s=#%x", keyword, a.Value.FullBytes))
			} else {
				attributes = append(attributes, keyword+"="+escapeAttribute(value))
			}
		}
		parts = append(parts, strings.Join(attributes, "+"))
	}
	return strings.Join(parts, ",")
}

// escapeAttribute escapes the special characters of a value, and its leading and trailing spaces.
func escapeAttribute(value string) string {
	const spaces = " \r"
	start, end := len(value)-len(strings.TrimLeft(value, spaces)), len(strings.TrimRight(value, spaces))
	var b strings.Builder
	for i, r := range value {
		switch {
		case r == 0:
			b.WriteString(`\00`)
			continue
		case i < start || i >= end || strings.ContainsRune(`,=+<>#;"\`, r):
			b.WriteByte('\\')
		}
		b.WriteRune(r)
	}
	return b.String()
}
