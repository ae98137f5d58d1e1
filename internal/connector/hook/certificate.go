package hook

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"
)

// Certificate is the server's chain and key. It follows its files, so that a renewal needs no restart.
type Certificate struct {
	chainFile, keyFile string
	config             atomic.Pointer[tls.Config]
	readAt             atomic.Int64 // in Unix nanoseconds
}

// LoadCertificate reads two PEM files, which may be the same.
func LoadCertificate(chainFile, keyFile string) (*Certificate, error) {
	c := &Certificate{chainFile: chainFile, keyFile: keyFile}
	c.readAt.Store(time.Now().UnixNano())
	return c, c.read()
}

func (c *Certificate) read() error {
	pair, err := tls.LoadX509KeyPair(c.chainFile, c.keyFile)
	if err != nil {
		return fmt.Errorf("read the certificate of the hooks: %w", err)
	}
	c.config.Store(&tls.Config{Certificates: []tls.Certificate{pair}, NextProtos: []string{"http/1.1"}})
	return nil
}

func (c *Certificate) current(log *slog.Logger) *tls.Config {
	last, now := c.readAt.Load(), time.Now().UnixNano()
	if time.Duration(now-last).Abs() > refreshInterval && c.readAt.CompareAndSwap(last, now) {
		if err := c.read(); err != nil {
			log.Warn("the earlier certificate stays in use", "error", err)
		}
	}
	return c.config.Load()
}
