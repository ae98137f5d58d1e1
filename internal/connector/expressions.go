package connector

import (
	"crypto/sha256"
	"fmt"
	"strings"

	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// Expressions describes those of a connector. The zero value is for a kind that has none.
type Expressions struct {
	Text     string // flags with their expressions, without the strings in those, which may be secret
	Revision string // a hash that also covers the strings; see admin.ConnectorStatus.Revisions
}

// DescribeExpressions takes pairs of a flag and its expression, which may be empty.
func DescribeExpressions(pairs ...string) Expressions {
	var flags []string
	hash := sha256.New()
	for i := 0; i < len(pairs); i += 2 {
		if flag, expression := pairs[i], pairs[i+1]; expression != "" {
			flags = append(flags, flag+" "+humanize.ShellWord(recordjson.WithoutStrings(expression)))
			fmt.Fprintln(hash, flag, recordjson.Normalize(expression))
		}
	}
	return Expressions{Text: strings.Join(flags, " "), Revision: fmt.Sprintf("%.4x", hash.Sum(nil))}
}

// Digest returns a hash of Text, or "" if that is empty.
func (e Expressions) Digest() string {
	if e.Text == "" {
		return ""
	}
	return fmt.Sprintf("%.6x", sha256.Sum256([]byte(e.Text)))
}
