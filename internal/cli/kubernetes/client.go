// Package kubernetes finds the settings of a broker that only the Kubernetes API knows: the zone of
// its machine, and the address of the Service that exposes it. The init container of the Helm chart
// runs it, so that the broker itself needs no access to that API.
//
// It reads two kinds of object and a few of their fields, which does not justify client-go.
package kubernetes

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// ServiceAccountDir is where a pod has the token, the CA certificate and the namespace of its
// service account.
const ServiceAccountDir = "/var/run/secrets/kubernetes.io/serviceaccount"

const (
	requestTimeout   = 10 * time.Second
	responseBytesMax = 4 << 20
)

// Client reads objects from the API server.
type Client struct {
	address    string
	accountDir string
	namespace  string
	http       *http.Client
}

// NewClient returns a client of the API server at address (host:port). accountDir has the files of
// ServiceAccountDir.
func NewClient(address, accountDir string) (*Client, error) {
	ca, caErr := os.ReadFile(filepath.Join(accountDir, "ca.crt"))
	namespace, namespaceErr := os.ReadFile(filepath.Join(accountDir, "namespace"))
	if err := errors.Join(caErr, namespaceErr); err != nil {
		return nil, fmt.Errorf("the pod's service account is not mounted: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(ca) {
		return nil, fmt.Errorf("ca.crt in %s has no certificate", accountDir)
	}
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	return &Client{
		address:    address,
		accountDir: accountDir,
		namespace:  strings.TrimSpace(string(namespace)),
		http:       &http.Client{Transport: transport, Timeout: requestTimeout},
	}, nil
}

// get decodes the object at a path below /api/v1.
func (c *Client) get(ctx context.Context, path string, object any) error {
	token, err := os.ReadFile(filepath.Join(c.accountDir, "token")) // the kubelet renews it
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+c.address+"/api/v1/"+path, http.NoBody)
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	resp, err := c.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		return json.NewDecoder(io.LimitReader(resp.Body, responseBytesMax)).Decode(object)
	case http.StatusForbidden:
		return fmt.Errorf("the pod's service account may not get %s: allow that, or set rbac.create=true", path)
	}
	return fmt.Errorf("get %s: %s", path, resp.Status)
}
