package tlsconfig

import (
	"encoding/hex"
	"strings"
	"testing"
)

// testdata/Names.java has recorded the names.
func TestDistinguishedNamesMatchJava(t *testing.T) {
	for line := range strings.Lines(readTestdata(t, "names.txt")) {
		encoded, want, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		der, err := hex.DecodeString(encoded)
		if got := distinguishedName(der); err != nil || got != want {
			t.Errorf("%q, want %q (%v)", got, want, err)
		}
	}
}

func TestPrincipalRules(t *testing.T) {
	const several = `RULE:^CN=(.*?),OU=Apps.*$/$1/L, RULE:^CN=(.*?),OU=(.*?),O=(.*?)$/$1@$2/U,DEFAULT`
	for _, c := range []struct{ rules, dn, want string }{
		{"", "CN=Alice", "CN=Alice"},
		{"DEFAULT", "CN=Alice", "CN=Alice"},
		{several, "CN=Billing,OU=Apps,O=Example", "billing"},
		{several, "CN=Alice,OU=People,O=Example", "ALICE@PEOPLE"},
		{several, "CN=Bob", "CN=Bob"},
		{`RULE:CN=(\w+)/$1/`, "CN=admin,O=Other", ""}, // a pattern must match the whole name
		{`RULE:CN=a|CN=b/x/`, "CN=a,O=Other", ""},
		{`RULE:^CN=([^,]{1,9}),O=x$/$1_user/`, "CN=a,O=x", "a_user"},
		{`RULE:^CN=a\/(.*)$/b\/$1/`, "CN=a/c", "b/c"},
		{`RULE:^CN=(.*)$/$10\$/`, "CN=a", "a0$"},
		{`RULE:^CN=(?<name>.*)$/${name}/`, "CN=a", "a"},
		{`RULE:^CN=(x?).*$/$1/`, "CN=a", ""}, // an empty name is no principal
	} {
		rules, err := parsePrincipalRules(c.rules)
		if err != nil {
			t.Fatalf("%s: %v", c.rules, err)
		}
		if got, err := rules.apply(c.dn); got != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%s maps %s to %q (%v), want %q", c.rules, c.dn, got, err, c.want)
		}
	}
}

// FuzzPrincipal covers the code that handles the subject of a client's certificate, which appears in
// error messages even if the certificate is not trusted.
func FuzzPrincipal(f *testing.F) {
	f.Add(`RULE:^CN=(.*?),O=(.*)$/$1@${2}/L,DEFAULT`, []byte("0\x101\x0e0\x0c\x06\x03U\x04\x03\x13\x05alice"))
	f.Fuzz(func(t *testing.T, text string, subject []byte) {
		dn := distinguishedName(subject)
		if rules, err := parsePrincipalRules(text); err == nil {
			if name, err := rules.apply(dn); err == nil && name == "" {
				t.Errorf("%q maps %q to an empty name", text, dn)
			}
		}
	})
}
