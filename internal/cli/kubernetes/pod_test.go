package kubernetes

import (
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// objects are the responses of the API server by path. It forbids all other paths.
var objects = map[string]string{
	"nodes/public": `{"metadata": {"labels": {"zone": "a"}}, "status": {"addresses": [
		{"type": "InternalIP", "address": "10.0.0.1"}, {"type": "ExternalIP", "address": "2001:db8::1"}]}}`,
	"nodes/private": `{"status": {"addresses": [
		{"type": "Hostname", "address": "private"}, {"type": "InternalIP", "address": "10.0.0.2"}]}}`,
	"namespaces/kafka/services/port":    `{"spec": {"type": "NodePort", "ports": [{"port": 9094, "nodePort": 30091}]}}`,
	"namespaces/kafka/services/plain":   `{"spec": {"type": "ClusterIP", "ports": [{"port": 9094}]}}`,
	"namespaces/kafka/services/pending": loadBalancer(""),
	"namespaces/kafka/services/named":   loadBalancer(`{"hostname": "lb.example"}`),
	"namespaces/kafka/services/ip":      loadBalancer(`{"ip": "192.0.2.1"}`),
}

func loadBalancer(ingress string) string {
	return `{"spec": {"type": "LoadBalancer", "ports": [{"port": 9094, "nodePort": 30091}]},
		"status": {"loadBalancer": {"ingress": [` + ingress + `]}}}`
}

func newTestClient(t *testing.T) *Client {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		object, ok := objects[strings.TrimPrefix(r.URL.Path, "/api/v1/")]
		if !ok || r.Header.Get("Authorization") != "Bearer secret" {
			w.WriteHeader(http.StatusForbidden)
		}
		fmt.Fprint(w, object)
	}))
	t.Cleanup(server.Close)
	dir := t.TempDir()
	for name, content := range map[string][]byte{
		"ca.crt":    pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}),
		"namespace": []byte("kafka"),
		"token":     []byte("secret\n"),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	client, err := NewClient(server.Listener.Addr().String(), dir)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

func TestSettings(t *testing.T) {
	client := newTestClient(t)
	for _, c := range []struct {
		pod  Pod
		want string // the end of the properties, or of the error
	}{
		{Pod{Node: "public", RackLabel: "zone"}, "A://a:1\nbroker.rack=a\n"},
		{Pod{Node: "private", RackLabel: "zone"}, "A://a:1\n"},
		{Pod{Node: "forbidden", RackLabel: "zone"}, "set rbac.create=true"},
		{Pod{Node: "public", ExternalService: "port"}, "A://a:1,EXTERNAL://[2001:db8::1]:30091\n"},
		{Pod{Node: "private", ExternalService: "port"}, "EXTERNAL://10.0.0.2:30091\n"},
		{Pod{Node: "forbidden", ExternalService: "port", ExternalHost: "own"}, "EXTERNAL://own:30091\n"},
		{Pod{ExternalService: "named"}, "EXTERNAL://lb.example:9094\n"},
		{Pod{ExternalService: "ip"}, "EXTERNAL://192.0.2.1:9094\n"},
		{Pod{ExternalService: "pending"}, "'kubectl describe service pending'"},
		{Pod{ExternalService: "pending", ExternalHost: "own"}, "EXTERNAL://own:9094\n"},
		{Pod{ExternalService: "plain"}, "neither a node port nor a load balancer"},
	} {
		c.pod.Advertised = []string{"A://a:1"}
		settings, err := c.pod.Settings(t.Context(), client)
		got := settings.Properties()
		if err != nil {
			got = err.Error()
		}
		if !strings.HasSuffix(got, c.want) {
			t.Errorf("%+v: got %q, want it to end in %q", c.pod, got, c.want)
		}
	}
}
