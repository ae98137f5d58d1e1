package cli

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/admin"
)

// probeCorrelationID is the correlation ID of the probe request. A server that echoes it speaks the
// Kafka protocol. Its bytes are "\r\n\r\n", so servers of text protocols (HTTP, Redis, SMTP)
// respond instead of waiting for more input.
const probeCorrelationID = 0x0d0a0d0a

// maxProbeResponseBytes limits the response that the probe reads. A broker's is about 500 bytes.
const maxProbeResponseBytes = 64 << 10

// startingDelayMin tells a starting node from a server of another protocol. The node holds a request
// for three seconds before it closes the connection, and the other server closes it at once.
const startingDelayMin = 2 * time.Second

// probe checks that a Kafka broker is listening at address by sending ApiVersions v0. The error
// describes what was found instead and includes a hint.
func probe(ctx context.Context, address string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	begun := time.Now()
	response, err := sendProbe(ctx, address)
	if err == nil {
		return checkProbeResponse(address, response)
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return ctx.Err()
	}
	if len(response) == 0 && isClosed(err) && time.Since(begun) >= startingDelayMin {
		return &admin.Error{
			Message: fmt.Sprintf("%s closed the connection without a response: the node may still be starting", address),
			Hint:    "its log and /readyz (by default http://127.0.0.1:9644/readyz on its host) say what it waits for",
			Err:     err,
		}
	}
	if len(response) == 0 && !admin.IsDialError(err) && speaksTLS(ctx, address, timeout) {
		return tlsRequiredError(address, err)
	}
	if len(response) > 0 {
		return checkProbeResponse(address, response)
	}
	if admin.IsTimeout(err) && !admin.IsDialError(err) {
		return &admin.Error{
			Message: fmt.Sprintf("%s accepted the connection but did not respond within %v", address, timeout),
			Hint:    "check that this port belongs to a broker; if the broker is starting, see its /readyz; if it is busy, increase --timeout",
			Err:     err,
		}
	}
	if isClosed(err) {
		return &admin.Error{
			Message: fmt.Sprintf("%s closed the connection after a Kafka request: it is not a Kafka broker, or it requires "+
				"a different handshake", address),
			Hint: "check the port against the broker's listeners (the default is 9092)",
			Err:  err,
		}
	}
	return admin.TranslateError(err, "", "")
}

// sendProbe sends ApiVersions to address. It returns the whole response frame if the correlation ID
// matches, and otherwise the first bytes received.
func sendProbe(ctx context.Context, address string) ([]byte, error) {
	conn, err := admin.Dial(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()

	const clientID = "moldau"
	request := binary.BigEndian.AppendUint32(nil, uint32(2+2+4+2+len(clientID)))
	request = binary.BigEndian.AppendUint16(request, uint16(kmsg.ApiVersions.Int16()))
	request = binary.BigEndian.AppendUint16(request, 0)
	request = binary.BigEndian.AppendUint32(request, probeCorrelationID)
	request = binary.BigEndian.AppendUint16(request, uint16(len(clientID)))
	request = append(request, clientID...)
	if _, err := conn.Write(request); err != nil {
		return nil, err
	}
	response := make([]byte, 8, 512)
	n, err := io.ReadFull(conn, response)
	if err != nil {
		return response[:n], err
	}
	size := int(binary.BigEndian.Uint32(response))
	if binary.BigEndian.Uint32(response[4:]) != probeCorrelationID || size < 4 || size > maxProbeResponseBytes {
		return response, nil
	}
	response = append(response, make([]byte, size-4)...)
	n, err = io.ReadFull(conn, response[8:])
	return response[:8+n], err
}

// checkProbeResponse returns nil if response comes from a Kafka broker. Otherwise it tries to
// identify the server.
func checkProbeResponse(address string, response []byte) error {
	if len(response) > 8 && binary.BigEndian.Uint32(response[4:]) == probeCorrelationID {
		return checkAPIKeys(address, response[8:])
	}
	if len(response) >= 2 && response[1] == 3 && (response[0] == 0x15 || response[0] == 0x16) { // a TLS alert or handshake
		return tlsRequiredError(address, nil)
	}
	for _, known := range protocolSignatures {
		if bytes.HasPrefix(response[min(known.offset, len(response)):], []byte(known.bytes)) {
			return &admin.Error{
				Message: fmt.Sprintf("%s is %s, not a Kafka broker", address, known.server),
				Hint:    "specify the broker's address with --bootstrap-server host:port (the default port is 9092)",
			}
		}
	}
	return &admin.Error{
		Message: fmt.Sprintf("%s is not a Kafka broker: it responded with %q", address, response[:min(len(response), 32)]),
		Hint:    "specify the broker's address with --bootstrap-server host:port (the default port is 9092)",
	}
}

// protocolSignatures identifies other protocols by the bytes at a fixed position in their response.
var protocolSignatures = []struct {
	offset int
	bytes  string
	server string
}{
	{0, "HTTP/", "an HTTP server"},
	{0, "-ERR", "a Redis server"},
	{0, "-NOAUTH", "a Redis server"},
	{0, "SSH-", "an SSH server"},
	{0, "220", "a mail or FTP server"},
	{0, "AMQP", "an AMQP server (RabbitMQ?)"},
	{0, "INFO {", "a NATS server"},
	{0, "E\x00\x00\x00", "a PostgreSQL server"},
	{3, "\x00\x0a", "a MySQL server"},
	{0, "<", "an XML or HTML server"},
}

// checkAPIKeys checks that an ApiVersions response lists Metadata. A controller listener also
// responds to ApiVersions but does not serve clients.
func checkAPIKeys(address string, body []byte) error {
	resp := kmsg.NewPtrApiVersionsResponse()
	if err := resp.ReadFrom(body); err != nil {
		return &admin.Error{Message: fmt.Sprintf("%s sent a malformed ApiVersions response: %v", address, err), Err: err}
	}
	for _, key := range resp.ApiKeys {
		if key.ApiKey == kmsg.Metadata.Int16() {
			return nil
		}
	}
	return &admin.Error{
		Message: fmt.Sprintf("%s is a controller listener, which clients cannot use", address),
		Hint:    "use a broker listener; see listeners and controller.listener.names in the broker's config",
	}
}

func tlsRequiredError(address string, cause error) error {
	return &admin.Error{
		Message: fmt.Sprintf("%s requires TLS, but the connection is plaintext", address),
		Hint:    "specify a PLAINTEXT listener with --bootstrap-server",
		Err:     cause,
	}
}

// speaksTLS reports whether address responds to a TLS handshake, successfully or not. It is needed
// because some TLS servers close a plaintext connection without sending an alert.
func speaksTLS(ctx context.Context, address string, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), min(timeout, time.Second))
	defer cancel()
	d := tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}} // only detects TLS; no data is sent
	conn, err := d.DialContext(ctx, "tcp", address)
	if err == nil {
		_ = conn.Close() // nothing was written
		return true
	}
	var alert tls.AlertError
	return errors.As(err, &alert)
}

func isClosed(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}
