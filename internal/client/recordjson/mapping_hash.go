package recordjson

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash"
	"reflect"
	"strings"

	"github.com/itchyny/gojq"
)

// Secrets are the keys of the function hmac, by name. A mapping cannot read them in any other way.
type Secrets map[string][]byte

// bind replaces each hmac($name) with _hmac("name"), so that there is no such variable.
func (s Secrets) bind(edit *gojq.Query) (err error) {
	visitQueries(reflect.ValueOf(edit), func(q *gojq.Query) {
		if !callsAny(q, "hmac") {
			return
		}
		f := q.Term.Func
		name, isVariable := "", false
		if len(f.Args) == 1 && f.Args[0].Term != nil && f.Args[0].Term.Func != nil {
			name, isVariable = strings.CutPrefix(f.Args[0].String(), "$")
		}
		switch {
		case !isVariable:
			err = plainError("hmac needs the name of a secret, as in hmac($salt) with --secret-file salt=FILE")
		case s[name] == nil:
			err = fmt.Errorf("there is no secret %s; add --secret-file %[1]s=FILE or --secret-env %[1]s=VARIABLE", name)
		default:
			*f = gojq.Func{Name: "_hmac", Args: []*gojq.Query{stringLiteral(name)}}
		}
	})
	return err
}

// hash is the function _hmac.
func (s Secrets) hash(v any, args []any) any {
	name, _ := args[0].(string)
	if s[name] == nil {
		return plainError("hmac needs the name of a secret")
	}
	return digest("hmac", hmac.New(sha256.New, s[name]), v)
}

// hashText is the function sha256.
func hashText(v any, _ []any) any { return digest("sha256", sha256.New(), v) }

// digest leaves null alone, which would otherwise get one common pseudonym.
func digest(function string, h hash.Hash, v any) any {
	switch v.(type) {
	case nil:
		return nil
	case map[string]any, []any:
		return plainError(function + " needs a string or a number")
	}
	text, _ := textOf(v) // a scalar has one
	h.Write(text)
	return hex.EncodeToString(h.Sum(nil))
}
