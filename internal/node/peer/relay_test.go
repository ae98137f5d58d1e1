package peer

import (
	"bytes"
	"errors"
	"io"
	"testing"
)

func TestTruncatedRequestIsNotRelayed(t *testing.T) {
	// The request announces 100 bytes, and ends after its header.
	client := bytes.NewBuffer([]byte{0, 0, 0, 100, 0, 3, 0, 0, 0, 0, 0, 1, 0, 0})
	if err := relayRequest(client, nil /* remote */); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("got %v", err)
	}
}
