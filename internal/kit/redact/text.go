package redact

import (
	"bytes"
	"cmp"
	"encoding/json"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// secretBytesMin is the length of the shortest secret that a Scrubber looks for. A shorter one, such as
// "kafka", is also an ordinary word, and the gaps that it left would give it away.
const secretBytesMin = 8

// A Scrubber removes secrets from free text such as logs. It knows some by their values, and recognizes
// others by their form. It is safe for concurrent use.
type Scrubber struct{ known *strings.Replacer }

// NewScrubber returns a Scrubber that knows the given secrets.
func NewScrubber(secrets []string) *Scrubber {
	var forms []string
	for _, secret := range secrets {
		for line := range strings.Lines(secret) {
			line = strings.TrimSpace(line)
			isPEMBoundary := strings.HasPrefix(line, "-----")
			if len(line) >= secretBytesMin && !isPEMBoundary {
				quoted := strconv.Quote(line) // as a logger writes it
				forms = append(forms, line, quoted[1:len(quoted)-1])
			}
		}
	}
	// The longest comes first, or a secret that begins with another would be hidden only in part.
	slices.SortFunc(forms, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	var pairs []string
	for _, form := range forms {
		pairs = append(pairs, form, Hidden)
	}
	return &Scrubber{known: strings.NewReplacer(pairs...)}
}

// Text returns text with Hidden in the place of the known secrets and of private keys, JAAS options,
// credentials in URLs, tokens, and the values of names such as "password".
func (s *Scrubber) Text(text string) string {
	text = privateKey().ReplaceAllString(s.known.Replace(text), Hidden)
	if strings.Contains(text, "value:") {
		text = secretVariable().ReplaceAllString(text, "${1}"+Hidden)
	}
	var scrubbed strings.Builder
	isContinued := false // the last line had a secret, and ended with a backslash
	for line := range strings.Lines(text) {
		hidden := hideForms(line)
		if isContinued {
			hidden = Hidden + "\n"
		}
		isContinued = hidden != line && strings.HasSuffix(strings.TrimSpace(line), `\`)
		scrubbed.WriteString(hidden)
	}
	return scrubbed.String()
}

// hideForms hides the secrets that can be recognized within one line.
func hideForms(line string) string {
	lower := strings.ToLower(line)
	contains := func(word string) bool { return strings.Contains(lower, word) }
	for _, form := range secretForms() {
		if slices.ContainsFunc(form.words, contains) {
			line = form.hide(line)
		}
	}
	return line
}

// JSON applies Text to each string in a valid JSON document. It sees a name and its value
// separately, so the caller must hide the value of a field such as "password" unless the Scrubber
// knows it.
func (s *Scrubber) JSON(document []byte) []byte {
	return jsonString().ReplaceAllFunc(document, func(literal []byte) []byte {
		text := string(literal[1 : len(literal)-1]) // without the quotes; only escapes need decoding
		if bytes.ContainsRune(literal, '\\') && json.Unmarshal(literal, &text) != nil {
			return []byte(`"` + Hidden + `"`)
		}
		scrubbed := s.Text(text)
		if scrubbed == text {
			return literal
		}
		encoded, _ := json.Marshal(scrubbed) // cannot fail for a string
		return encoded
	})
}

// SecretVariables returns the values of those environment variables whose names suggest a secret.
// environ has the format of os.Environ.
func SecretVariables(environ []string) (secrets []string) {
	for _, variable := range environ {
		name, value, _ := strings.Cut(strings.TrimSpace(variable), "=")
		isSuffix := func(suffix string) bool { return strings.HasSuffix(strings.ToUpper(name), suffix) }
		if slices.ContainsFunc([]string{"PASSWORD", "PASSWD", "SECRET", "TOKEN", "_KEY", "_KEY_ID"}, isSuffix) {
			secrets = append(secrets, value)
		}
	}
	return secrets
}

// A secretForm is one way in which a secret appears in a line.
type secretForm struct {
	words []string // in lower case; for speed, hide is called only for a line that contains one
	hide  func(line string) string
}

const quotedPattern = `"(?:[^"\\\n]|\\.)*"`

// secretName matches the end of a name whose value is a secret.
const secretName = `(?:password|passwd|passphrase|pwd|secret|token|credential|` +
	`(?:access|api|private|keystore|secret|master)[_.-]?key|jaas[._]config|user[._]info|authorization)` +
	`(?:s|[_.-]?id)?`

// The patterns are compiled at their first use, so that they do not delay the start of a broker.
var (
	jsonString = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(quotedPattern) })

	// privateKey also matches a key whose end has been cut off.
	privateKey = sync.OnceValue(func() *regexp.Regexp {
		const label = `[A-Z0-9 ]*PRIVATE KEY-----`
		return regexp.MustCompile(`-----BEGIN ` + label + `(?:(?s:.*?)-----END ` + label + `|[\w+/=\s\\]*)`)
	})

	// secretVariable matches an environment variable of a Kubernetes manifest, which takes two lines.
	secretVariable = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?i)(name: *["']?[\w.-]*` + secretName + `["']?\s+value: *)\S.*`)
	})

	secretForms = sync.OnceValue(func() []secretForm {
		// logPrefix matches what syslog or a container runtime puts before a line: a process ID or a time.
		const logPrefix = `(?:.*?\[\d+]:|.*?\d\d:\d\d:\d\d\S*)?`
		const value = `(?:` + quotedPattern + `|\\".*?\\"|'[^'\n]*'|\S+)`
		nameWords := []string{"pass", "pwd", "secret", "token", "credential", "key", "jaas", "user", "authorization"}
		url := regexp.MustCompile(`[A-Za-z][A-Za-z0-9+.-]*://[^\s"]+`)
		return []secretForm{
			{[]string{"loginmodule"}, hideAfter(`(?i)(LoginModule\W+(?:required|requisite|sufficient|optional) ).+`)},
			{[]string{"://"}, func(line string) string { return url.ReplaceAllStringFunc(line, URL) }},
			{[]string{"bearer ", "basic "}, hideAfter(`(?i)(\b(?:Bearer|Basic) )[\w.~+/=-]{16,}`)},
			// A line of a config file, also in a log. In a properties file, a space may stand for the "=".
			{nameWords, hideAfter(`(?i)^(` + logPrefix + `\s*[\w.-]*` + secretName + `\s*[=:]\s*)\S.*`)},
			{nameWords, hideAfter(`(?i)^(\s*[\w.-]*\.` + secretName + `[ \t]+)[^\s=:].*`)},
			{[]string{"curl "}, hideAfter(`(\s(?:-u *|--user[ =]))` + value)},
			{nameWords, hideAfter(`(?i)(` + secretName + `(?:=|\\?["']\s*:\s*))` + value)},
			{nameWords, hideAfter(`(?i)(--[\w-]*` + secretName + ` +)` + value)},
			// The accounts in a JAAS file. If a logger has escaped the quotes, all up to the last is hidden.
			{[]string{"user_"}, hideAfter(`(\buser_[\w.-]+=)(?:` + quotedPattern + `|\\?".*")`)},
			// A JSON Web Token, and the ID of an AWS access key. The empty group keeps nothing.
			{[]string{"eyj"}, hideAfter(`()\beyJ[\w-]+\.[\w-]+\.[\w-]*`)},
			{[]string{"akia", "asia"}, hideAfter(`()\bA[KS]IA[A-Z0-9]{16}\b`)},
		}
	})
)

// hideAfter returns a function that keeps the first group of each match of pattern, and hides the rest.
func hideAfter(pattern string) func(string) string {
	compiled := regexp.MustCompile(pattern)
	return func(line string) string { return compiled.ReplaceAllString(line, "${1}"+Hidden) }
}
