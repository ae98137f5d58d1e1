package recordjson

import (
	"encoding/base64"
	"encoding/json/jsontext"
	"strconv"
)

// AppendLine appends the JSON form of r and a newline to dst.
func (r Record) AppendLine(dst []byte) []byte {
	dst = append(dst, '{')
	dst = r.AppendMembers(dst)
	return append(dst, "}\n"...)
}

// AppendMembers appends the JSON form of r without its braces, so that the caller can add members.
// They are those of [Object]. Marshaling that type would parse the key and the value a second time.
func (r Record) AppendMembers(dst []byte) []byte {
	if r.Source.Topic != "" {
		dst = appendQuote(append(dst, `"topic":`...), r.Source.Topic)
		dst = append(dst, ',')
	}
	dst = strconv.AppendInt(append(dst, `"partition":`...), int64(r.Source.Partition), 10)
	dst = strconv.AppendInt(append(dst, `,"offset":`...), r.Source.Offset, 10)
	dst = strconv.AppendInt(append(dst, `,"timestamp":`...), r.Source.Timestamp.UnixMilli(), 10)
	return r.appendContent(append(dst, ','))
}

// AppendUnwritten appends the JSON form of a record that has no offset yet, for a preview. It has a
// partition and a timestamp only if they are chosen.
func (r Record) AppendUnwritten(dst []byte) []byte {
	dst = appendQuote(append(dst, `{"topic":`...), r.Source.Topic)
	if r.Source.Partition != AnyPartition {
		dst = strconv.AppendInt(append(dst, `,"partition":`...), int64(r.Source.Partition), 10)
	}
	if !r.Source.Timestamp.IsZero() {
		dst = append(append(dst, `,"timestamp":`...), marshalTime(r.Source.Timestamp.UnixMilli())...)
	}
	return append(r.appendContent(append(dst, ',')), '}')
}

func (r Record) appendContent(dst []byte) []byte {
	dst = r.Key.appendMembers(dst, "key")
	dst = r.Value.appendMembers(append(dst, ','), "value")
	if len(r.Source.Headers) > 0 {
		dst = Headers(r.Source.Headers).appendJSON(append(dst, `,"headers":`...))
	}
	return dst
}

// appendMembers appends the members that describe f. Their names start with part: "key" or "value".
func (f Field) appendMembers(dst []byte, part string) []byte {
	if f.Format == Base64 {
		dst = appendName(dst, part, "Base64")
	} else {
		dst = appendName(dst, part, "")
	}
	dst = f.appendValue(dst)
	if f.JSON != nil { // otherwise the value implies the format
		dst = appendDetail(dst, part, "Format", string(f.Format))
	}
	dst = appendDetail(dst, part, "Schema", f.Schema)
	dst = appendDetail(dst, part, "Message", f.Message)
	dst = appendDetail(dst, part, "Fingerprint", f.Fingerprint)
	if f.Err != nil {
		dst = appendDetail(dst, part, "Error", f.Err.Error())
	}
	return dst
}

// appendValue appends f as one JSON value. Binary data is a string in base64.
func (f Field) appendValue(dst []byte) []byte {
	switch {
	case f.JSON != nil:
		return append(dst, f.JSON...)
	case f.Bytes == nil:
		return append(dst, "null"...)
	case f.Format == Base64:
		dst = base64.StdEncoding.AppendEncode(append(dst, '"'), f.Bytes)
		return append(dst, '"')
	}
	return appendQuote(dst, f.Bytes)
}

// appendDetail appends a further member, unless its value is empty.
func appendDetail(dst []byte, part, suffix, value string) []byte {
	if value == "" {
		return dst
	}
	dst = appendName(append(dst, ','), part, suffix)
	return appendQuote(dst, value)
}

func appendName(dst []byte, part, suffix string) []byte {
	dst = append(dst, '"')
	dst = append(dst, part...)
	dst = append(dst, suffix...)
	return append(dst, `":`...)
}

func appendQuote[T string | []byte](dst []byte, text T) []byte {
	dst, _ = jsontext.AppendQuote(dst, text) // the error only reports that invalid UTF-8 was replaced
	return dst
}
