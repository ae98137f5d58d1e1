package wire

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
)

// ErrUnknownField means that a request has a field that only another release knows.
var ErrUnknownField = errors.New("unsupported request")

// UnmarshalStrict decodes the JSON of a request that changes something into the pointer v. It fails with
// ErrUnknownField if the request has a field that v lacks, because that field may limit the change, as a dry
// run does. A field that a release adds therefore needs omitzero.
func UnmarshalStrict(encoded []byte, v any) error {
	decoder := json.NewDecoder(bytes.NewReader(encoded))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(v); err != nil {
		if field, ok := strings.CutPrefix(err.Error(), "json: unknown field "); ok { // the error has no type
			return fmt.Errorf("%w: unknown field %.200s; it comes from another release than that of this node, "+
				"so nothing was changed", ErrUnknownField, field)
		}
		return err
	}
	if len(bytes.TrimSpace(encoded[decoder.InputOffset():])) > 0 {
		return ErrMalformed
	}
	return nil
}
