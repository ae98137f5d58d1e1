package tlsconfig

import (
	"encoding/asn1"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
)

// attributeNames are the attribute types that RFC 2253 writes as keywords.
var attributeNames = map[string]string{
	"2.5.4.3": "CN", "2.5.4.6": "C", "2.5.4.7": "L", "2.5.4.8": "ST", "2.5.4.9": "STREET",
	"2.5.4.10": "O", "2.5.4.11": "OU", "0.9.2342.19200300.100.1.1": "UID", "0.9.2342.19200300.100.1.25": "DC",
}

// stringEncodings has the tags of the values that Java writes as text, and how it decodes them.
var stringEncodings = map[byte]encoding.Encoding{
	asn1.TagUTF8String:      unicode.UTF8,
	asn1.TagBMPString:       unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM),
	asn1.TagPrintableString: charmap.ISO8859_1,
	asn1.TagIA5String:       charmap.ISO8859_1,
	asn1.TagT61String:       charmap.ISO8859_1,
	asn1.TagGeneralString:   charmap.ISO8859_1,
}

// attributeSET is a relative distinguished name. Its name must end in SET, which makes
// encoding/asn1 decode it as a SET instead of a SEQUENCE.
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
			if text, isText := decodeString(a.Value); known && isText {
				attributes = append(attributes, keyword+"="+escapeAttribute(text))
			} else {
				attributes = append(attributes, fmt.Sprintf("%s=#%x", keyword, a.Value.FullBytes))
			}
		}
		parts = append(parts, strings.Join(attributes, "+"))
	}
	return strings.Join(parts, ",")
}

func decodeString(value asn1.RawValue) (text string, ok bool) {
	charset, isString := stringEncodings[value.FullBytes[0] /* the tag */]
	if !isString {
		return "", false
	}
	text, err := charset.NewDecoder().String(string(value.Bytes))
	return text, err == nil
}

// escapeAttribute escapes the special characters of a value, and its leading and trailing spaces.
func escapeAttribute(value string) string {
	const spaces = " \r"
	start := len(value) - len(strings.TrimLeft(value, spaces))
	end := len(strings.TrimRight(value, spaces))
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
