package schemas

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

// newRequest encodes an HTTP request. The clients share the CPUs with the server, so they send prepared bytes.
func newRequest(method, path, contentType string, body []byte) []byte {
	const format = "%s %s HTTP/1.1\r\nHost: localhost\r\nContent-Type: %s\r\nContent-Length: %d\r\n\r\n%s"
	return fmt.Appendf(nil, format, method, path, contentType, len(body), body)
}

// connection sends one request at a time.
type connection struct {
	net.Conn
	responses *bufio.Reader
}

func connect(address string) (*connection, error) {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return nil, err
	}
	return &connection{conn, bufio.NewReader(conn)}, nil
}

// exchange copies the body of the response to out. Any status but 200 is an error.
func (c *connection) exchange(request []byte, out io.Writer) error {
	if err := c.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		return err
	}
	if _, err := c.Write(request); err != nil {
		return err
	}
	resp, err := http.ReadResponse(c.responses, nil /* request */)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(resp.Body) // the status is the error
		return fmt.Errorf("%.60q: %s: %.300s", request, resp.Status, text)
	}
	if _, err := io.Copy(out, resp.Body); err != nil {
		return err
	}
	if resp.Close { // Moldau ends the connections of anonymous clients after ten seconds
		return c.reconnect()
	}
	return nil
}

func (c *connection) reconnect() error {
	_ = c.Close() // the server has already ended it
	next, err := connect(c.RemoteAddr().String())
	if err != nil {
		return err
	}
	*c = *next
	return nil
}

// repeat sends the requests in rotation on several connections, and returns the responses per second.
func repeat(ctx context.Context, address string, clients int, d time.Duration, requests [][]byte) (float64, error) {
	var sent atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	start := time.Now()
	for range clients {
		group.Go(func() error {
			c, err := connect(address)
			if err != nil {
				return err
			}
			defer func() { _ = c.Close() }() // closes the connection that c has by then
			for time.Since(start) < d && ctx.Err() == nil {
				if err := c.exchange(requests[sent.Add(1)%int64(len(requests))], io.Discard); err != nil {
					return err
				}
			}
			return ctx.Err()
		})
	}
	err := group.Wait()
	return float64(sent.Load()) / time.Since(start).Seconds(), err
}
