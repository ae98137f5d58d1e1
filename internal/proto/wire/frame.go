// Package wire encodes and decodes the Kafka protocol: frames, headers, the table of API keys and
// versions, and request bodies.
//
// Produce and Fetch, the hot paths, have zero-copy request views and incremental response encoders.
// Other messages use the structs of franz-go's kmsg package. kmsg is written for clients and trusts
// its input, so request bodies must reach it through Decode, which first validates them against a
// schema.
//
// All input is treated as hostile. Every length is checked before it is used, decoding allocates no
// more than the caller's budget, and the error for a malformed message names the byte position.
package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/moldau/moldau/internal/kit/must"
)

// Errors returned by FrameSize. The connection must be closed after any of them.
var (
	// ErrTLS means that the peer started a TLS handshake on a listener without TLS.
	ErrTLS = errors.New("a TLS client on a listener without TLS: set security.protocol of the client to PLAINTEXT or " +
		"SASL_PLAINTEXT, or connect to an SSL listener")
	// ErrHTTP means that the peer sent an HTTP request.
	ErrHTTP = errors.New("an HTTP request on a Kafka listener: " +
		"point browsers, health checks and scrapers at the HTTP " +
		"listener")
	// ErrFrameSize means that the frame size is negative or exceeds the limit.
	ErrFrameSize = errors.New("frame size out of bounds")
)

// FrameSize decodes a frame's four-byte size prefix and checks it against limit, which follows from
// socket.request.max.bytes. Most invalid sizes come from clients of another protocol, so FrameSize
// tries to identify that protocol. It returns ErrTLS, ErrHTTP or ErrFrameSize.
func FrameSize(prefix [4]byte, limit int32) (int, error) {
	const tlsAlert, tlsHandshake, tlsMajorVersion = 0x15, 0x16, 3 // how a TLS record begins
	size := int32(binary.BigEndian.Uint32(prefix[:]))
	switch {
	case 0 <= size && size <= limit:
		return int(size), nil
	case (prefix[0] == tlsAlert || prefix[0] == tlsHandshake) && prefix[1] == tlsMajorVersion:
		return 0, ErrTLS
	case size < 0:
		return 0, fmt.Errorf("%w: %d is negative; the peer does not use the Kafka protocol or has lost the "+
			"frame boundary",
			ErrFrameSize, size)
	}
	switch text := string(prefix[:]); text {
	case "GET ", "POST", "HEAD", "PUT ", "DELE", "OPTI", "PATC", "CONN", "TRAC", "PRI ":
		return 0, ErrHTTP
	case "SSH-":
		return 0, fmt.Errorf("%w: the first bytes are %q, so the peer speaks SSH", ErrFrameSize, text)
	}
	return 0, fmt.Errorf("%w: %d bytes announced, %d allowed: raise socket.request.max.bytes here, or lower "+
		"max.request.size of the client", ErrFrameSize, size, limit)
}

// frameSizeLen is the length of a frame's size prefix, in bytes.
const frameSizeLen = 4

// BeginFrame appends a placeholder for the frame size, followed by the response header for request
// h. The caller appends the body and then calls EndFrame.
func BeginFrame(dst []byte, h Header) []byte {
	return AppendResponseHeader(append(dst, 0, 0, 0, 0), h.Key, h.Version, h.CorrelationID)
}

// EndFrame fills in the size prefix that BeginFrame reserved at the start of frame. bytesFromFiles
// is the number of bytes that belong to the frame but are sent from files (see FetchResponse).
func EndFrame(frame []byte, bytesFromFiles int) {
	size := len(frame) - frameSizeLen + bytesFromFiles
	must.True(len(frame) >= frameSizeLen && bytesFromFiles >= 0 && size <= math.MaxInt32,
		"invalid frame size: %d bytes in memory and %d omitted", len(frame), bytesFromFiles)
	binary.BigEndian.PutUint32(frame, uint32(size))
}
