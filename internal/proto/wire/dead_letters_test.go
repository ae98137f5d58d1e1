package wire

import (
	"bytes"
	"testing"
)

func FuzzDeadLetterMessages(f *testing.F) {
	f.Add([]byte{0})
	f.Add(DeadLettersResponse{Code: 19, Message: "too few replicas"}.AppendTo(nil))
	f.Add(DeadLettersRequest{Topic: [16]byte{1}, Index: 7, Batch: []byte("batch")}.AppendTo(nil))
	f.Fuzz(func(t *testing.T, body []byte) {
		if req, err := ParseDeadLettersRequest(body); err == nil && !bytes.Equal(req.AppendTo(nil), body) {
			t.Errorf("%x was decoded as the request %+v", body, req)
		}
		if resp, err := ParseDeadLettersResponse(body); err == nil && !bytes.Equal(resp.AppendTo(nil), body) {
			t.Errorf("%x was decoded as the response %+v", body, resp)
		}
	})
}
