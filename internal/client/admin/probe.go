package admin

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/security/tlsconfig"
)

// probeCorrelationID is the correlation ID of the probe request. A server that echoes it speaks the
// Kafka protocol. Its bytes are "\r\n\r\n", so servers of text protocols (HTTP, Redis, SMTP)
// respond instead of waiting for more input.
const probeCorrelationID = 0x0d0a0d0a

// A response begins with its size and the correlation ID, which have four bytes each. The size
// includes the correlation ID.
const frameHeaderBytes = 8

// maxProbeResponseBytes limits the response that the probe reads. A broker's is about 500 bytes.
const maxProbeResponseBytes = 64 << 10

// startingDelayMin tells a starting node from a server of another protocol. The node holds a request
// for three seconds before it closes the connection, and the other server closes it at once.
const startingDelayMin = 2 * time.Second

// probeGrace is how long the other addresses may take once one has responded.
const probeGrace = 100 * time.Millisecond

// Responding is the result of FindResponding.
type Responding struct {
	Addresses []string // never empty
	// ConnectTime is how long the fastest of them has taken to connect and log in.
	ConnectTime time.Duration
	// Cluster has the metadata without topics. It is nil if several addresses were given, or after an error.
	Cluster *kmsg.MetadataResponse
}

// FindResponding returns the addresses that respond as Kafka brokers within timeout. If there are none,
// it returns the joined errors of all. A client must not get the others as seeds: it keeps sending
// requests to its seeds in turn, and does not retry every request after a refused connection.
func (d Dialer) FindResponding(ctx context.Context, addresses []string, timeout time.Duration) (Responding, error) {
	probing, cancel := context.WithCancel(ctx)
	defer cancel()
	var found Responding
	var cluster *kmsg.MetadataResponse
	var first sync.Once
	begun := time.Now()
	errs := make([]error, len(addresses))
	var wg sync.WaitGroup
	for i, address := range addresses {
		wg.Go(func() {
			errs[i] = d.probe(probing, address, timeout, func(conn net.Conn) {
				first.Do(func() {
					found.ConnectTime = time.Since(begun)
					cluster = requestBrokersBriefly(ctx, conn, found.ConnectTime)
				})
				time.AfterFunc(probeGrace, cancel)
			})
		})
	}
	wg.Wait()
	for i, address := range addresses {
		if errs[i] == nil {
			found.Addresses = append(found.Addresses, address)
		}
	}
	if len(found.Addresses) == 0 {
		return found, errors.Join(errs...)
	}
	d.resolveBrokers(ctx, cluster)
	if len(addresses) == 1 {
		found.Cluster = cluster
	}
	return found, nil
}

// brokersTimeout limits a request for the metadata without topics, apart from its round trips.
const brokersTimeout = 2 * time.Second

// requestBrokersBriefly returns nil after an error, which the caller's own requests will report.
func requestBrokersBriefly(ctx context.Context, conn net.Conn, connectTime time.Duration) *kmsg.MetadataResponse {
	ctx, cancel := context.WithTimeout(ctx, brokersTimeout+connectTime)
	defer cancel()
	cluster, _ := requestBrokers(ctx, conn)
	return cluster
}

// DescribeBrokers returns the metadata, without topics, of the cluster that responds at address. It gives up
// after a few seconds. connectTime is that of another connection to the same cluster.
func (d Dialer) DescribeBrokers(
	ctx context.Context, address string, connectTime time.Duration,
) (*kmsg.MetadataResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, brokersTimeout+2*connectTime)
	defer cancel()
	conn, err := d.DialAndLogin(ctx, address)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return requestBrokers(ctx, conn)
}

func requestBrokers(ctx context.Context, conn net.Conn) (*kmsg.MetadataResponse, error) {
	const version = 4 // since Kafka 1.0; has the cluster ID, and takes an empty list to mean no topics
	resp, err := Request(ctx, conn, &kmsg.MetadataRequest{Version: version, Topics: []kmsg.MetadataRequestTopic{}})
	if err != nil {
		return nil, err
	}
	return resp.(*kmsg.MetadataResponse), nil
}

// probe checks that a Kafka broker is listening at address and accepts the dialer's security
// settings. The error describes what was found instead and includes a hint. If all is well, it
// calls use with the connection before it closes that.
func (d Dialer) probe(ctx context.Context, address string, timeout time.Duration, use func(net.Conn)) error {
	to, err := d.resolve(ctx, address) // the timeout is for the broker
	if err != nil {
		return Translate(err)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	begun := time.Now()
	conn, err := d.dialRoute(ctx, "tcp", to)
	var response []byte
	if err == nil {
		defer conn.Close()
		response, err = sendProbe(ctx, conn)
	}
	if err == nil {
		if err := checkProbeResponse(address, response); err != nil {
			return err
		}
		if err := d.probeLogin(ctx, conn, address, response[frameHeaderBytes:]); err != nil {
			return err
		}
		use(conn)
		return nil
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return ctx.Err()
	}
	// The connection could not be opened. The cases after this one explain a failed exchange.
	if conn == nil {
		return Translate(err)
	}
	if tlsconfig.IsRejection(err) { // a TLS 1.3 server rejects a client after the client's handshake
		return TLSError(address, err)
	}
	if len(response) == 0 && IsClosed(err) && time.Since(begun) >= startingDelayMin {
		return &Error{
			Message: fmt.Sprintf("%s closed the connection without a response: the node may still be starting",
				address),
			Hint: "its log and /readyz (by default http://127.0.0.1:9644/readyz on its host) say what it waits for",
			Err:  err,
		}
	}
	if len(response) == 0 && d.TLS == nil && speaksTLS(ctx, address, timeout) {
		return tlsRequiredError(address, err)
	}
	if len(response) > 0 {
		return checkProbeResponse(address, response)
	}
	if IsTimeout(err) {
		return &Error{
			Message: fmt.Sprintf("%s accepted the connection but did not respond within %v", address, timeout),
			Hint: "check that this port belongs to a broker; if the broker is starting, see its /readyz; " +
				"if it is busy, increase --timeout",
			Err: err,
		}
	}
	if IsClosed(err) && d.TLS != nil {
		return &Error{
			Message: fmt.Sprintf("%s closed the connection after the TLS handshake: "+
				"it is not a Kafka broker, or it has rejected "+
				"the client certificate", address),
			Hint: "the broker's log has the reason; check ssl.principal.mapping.rules",
			Err:  err,
		}
	}
	if IsClosed(err) {
		return &Error{
			Message: fmt.Sprintf("%s closed the connection after a Kafka request: "+
				"it is not a Kafka broker, or it requires "+
				"a different handshake", address),
			Hint: "check the port against the broker's listeners (the default is 9092); " +
				"a port mapping also closes connections while nothing listens behind it",
			Err: err,
		}
	}
	return Translate(err)
}

// probeLogin logs in if the dialer has credentials, and otherwise checks that none are needed. A
// SASL listener serves ApiVersions, whose response is apiVersions, and closes the connection after
// any other request.
func (d Dialer) probeLogin(ctx context.Context, conn net.Conn, address string, apiVersions []byte) error {
	if d.SASL != nil {
		return d.Login(ctx, conn, address)
	}
	var versions kmsg.ApiVersionsResponse
	_ = versions.ReadFrom(apiVersions) // checkAPIKeys has decoded it
	supportsSASL := slices.ContainsFunc(versions.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool {
		return k.ApiKey == kmsg.SASLHandshake.Int16()
	})
	if !supportsSASL {
		return nil
	}
	// A listener that requires a login closes the connection on this request.
	if _, err := requestBrokers(ctx, conn); !IsClosed(err) {
		return nil // the command itself reports any other problem
	}
	conn, err := d.Dial(ctx, "tcp", address)
	if err != nil {
		return Translate(err)
	}
	defer conn.Close()
	// A SASL listener answers an unknown mechanism with the list of those that it has.
	if code, enabled, _ := Handshake(ctx, conn, "NONE"); code == errcode.UnsupportedSaslMechanism {
		return &Error{
			Message: fmt.Sprintf("%s requires a SASL login (%s), but no credentials are configured",
				address, strings.Join(enabled, ", ")),
			Hint: "give them with --command-config FILE, or with --sasl-username and --sasl-password-file",
		}
	}
	return nil
}

// sendProbe sends ApiVersions v0. It returns the whole response frame if the correlation ID
// matches, and otherwise the first bytes received.
func sendProbe(ctx context.Context, conn net.Conn) ([]byte, error) {
	// A deadline in the past interrupts a blocked read or write.
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()

	const clientID = "moldau"
	// The request is only a header: API key, version, correlation ID, and the client ID after its
	// length.
	request := binary.BigEndian.AppendUint32(nil, uint32(2+2+4+2+len(clientID)))
	request = binary.BigEndian.AppendUint16(request, uint16(kmsg.ApiVersions.Int16()))
	request = binary.BigEndian.AppendUint16(request, 0 /* version */)
	request = binary.BigEndian.AppendUint32(request, probeCorrelationID)
	request = binary.BigEndian.AppendUint16(request, uint16(len(clientID)))
	request = append(request, clientID...)
	if _, err := conn.Write(request); err != nil {
		return nil, err
	}
	response := make([]byte, frameHeaderBytes, 512)
	n, err := io.ReadFull(conn, response)
	if err != nil {
		return response[:n], err
	}
	size := int(binary.BigEndian.Uint32(response))
	answersProbe := binary.BigEndian.Uint32(response[4:]) == probeCorrelationID
	// The size includes the four bytes of the correlation ID, which have been read.
	if !answersProbe || size < 4 || size > maxProbeResponseBytes {
		return response, nil
	}
	response = append(response, make([]byte, size-4)...)
	n, err = io.ReadFull(conn, response[frameHeaderBytes:])
	return response[:frameHeaderBytes+n], err
}

// checkProbeResponse returns nil if response comes from a Kafka broker. Otherwise it tries to
// identify the server.
func checkProbeResponse(address string, response []byte) error {
	if len(response) > frameHeaderBytes && binary.BigEndian.Uint32(response[4:]) == probeCorrelationID {
		return checkAPIKeys(address, response[frameHeaderBytes:])
	}
	// A TLS record begins with its content type and the major version 3.
	isTLSAlert := bytes.HasPrefix(response, []byte{0x15, 3})
	isTLSHandshake := bytes.HasPrefix(response, []byte{0x16, 3})
	if isTLSAlert || isTLSHandshake {
		return tlsRequiredError(address, nil)
	}
	for _, known := range protocolSignatures {
		if bytes.HasPrefix(response[min(known.offset, len(response)):], []byte(known.bytes)) {
			return &Error{
				Message: fmt.Sprintf("%s is %s, not a Kafka broker", address, known.server),
				Hint:    "specify the broker's address with --bootstrap-server host:port (the default port is 9092)",
			}
		}
	}
	return &Error{
		Message: fmt.Sprintf("%s is not a Kafka broker: it responded with %q",
			address, response[:min(len(response), 32)]),
		Hint: "specify the broker's address with --bootstrap-server host:port (the default port is 9092)",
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
		return &Error{
			Message: fmt.Sprintf("%s sent a malformed ApiVersions response: %v", address, err),
			Err:     err,
		}
	}
	for _, key := range resp.ApiKeys {
		if key.ApiKey == kmsg.Metadata.Int16() {
			return nil
		}
	}
	return &Error{
		Message: fmt.Sprintf("%s is a controller listener, which clients cannot use", address),
		Hint:    "use a broker listener; see listeners and controller.listener.names in the broker's config",
	}
}

func tlsRequiredError(address string, cause error) error {
	return &Error{
		Message: fmt.Sprintf("%s requires TLS, but the connection is plaintext", address),
		Hint:    "add --tls, with --tls-ca FILE for a private certificate authority, or use --command-config FILE",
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
	return tlsconfig.IsRejection(err)
}

// IsClosed reports whether err means that the other side has closed the connection.
func IsClosed(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || env.ClosedByPeer(err)
}
