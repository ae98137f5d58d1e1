package peer

import (
	"context"
	"encoding/binary"
	"io"
	"net"

	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// DialForClient connects a Kafka client library in this process to another node. It performs this
// node's login and the Hello request with which nodes identify themselves, of which the library
// knows nothing. The requests that it writes to the result go to the other node as those of this
// one. Each must have a response, which rules out Produce with acks=0.
func (d *Dialer) DialForClient(ctx context.Context, addr string) (net.Conn, error) {
	remote, err := d.Dial(ctx, addr, ident.NoBroker) // accepts any node ID
	if err != nil {
		return nil, err
	}
	client, local := net.Pipe()
	d.Env.Go("peer relay", func() { // ends when the client closes its connection, or a request fails
		defer local.Close() // which tells the client of the failure
		for relayRequest(local, remote) == nil {
		}
	})
	return relayedConn{Conn: client, remote: remote}, nil
}

// relayedConn also closes the connection to the other node, which ends a request in flight.
type relayedConn struct {
	net.Conn
	remote *Conn
}

func (c relayedConn) Close() error {
	c.remote.Close()
	return c.Conn.Close()
}

// relayRequest passes one request of a client on, and the response back.
func relayRequest(client io.ReadWriter, remote *Conn) error {
	var size uint32
	if err := binary.Read(client, binary.BigEndian, &size); err != nil {
		return err
	}
	request, err := io.ReadAll(io.LimitReader(client, int64(size)))
	if err != nil {
		return err
	}
	if len(request) < int(size) { // the client has closed its connection
		return io.ErrUnexpectedEOF
	}
	header, body, err := wire.ParseHeader(request)
	if err != nil {
		return err
	}
	body, err = remote.RoundTrip(context.Background(), header.Key, header.Version, body, nil /* buf */)
	if err != nil {
		return err
	}
	response := append(wire.AppendResponseHeader(nil, header.Key, header.Version, header.CorrelationID), body...)
	length := binary.BigEndian.AppendUint32(nil, uint32(len(response)))
	_, err = client.Write(append(length, response...))
	return err
}
