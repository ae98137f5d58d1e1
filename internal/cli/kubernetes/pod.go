package kubernetes

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// Pod describes a pod of the chart, and says which of its settings are to be found.
type Pod struct {
	Index      int
	Node       string   // the name of the Kubernetes node
	Advertised []string // the listeners whose addresses are known, as NAME://host:port

	RackLabel       string // the node label that is the rack; empty for no rack
	ExternalService string // the Service of the listener EXTERNAL; empty for no such listener
	ExternalHost    string // replaces the host of ExternalService unless it is empty
	// FirstForwardedPort is the local port of 'kubectl port-forward' for the listener FORWARDED of
	// pod 0. Each further pod has the next one. It is 0 for no such listener.
	FirstForwardedPort int
}

// Settings are the broker configs of one pod.
type Settings struct {
	Rack       string   `json:"rack,omitempty"`
	Advertised []string `json:"advertisedListeners"`
}

// NeedsAPI reports whether Settings uses its client.
func (p Pod) NeedsAPI() bool { return p.RackLabel != "" || p.ExternalService != "" }

// Settings returns the pod's broker configs. Any error may be temporary: the chart creates the pod,
// its permissions and its Service at the same time.
func (p Pod) Settings(ctx context.Context, client *Client) (Settings, error) {
	s := Settings{Advertised: slices.Clone(p.Advertised)}
	if p.RackLabel != "" {
		rack, err := client.NodeLabel(ctx, p.Node, p.RackLabel)
		if err != nil {
			return Settings{}, err
		}
		s.Rack = rack
	}
	if p.ExternalService != "" {
		address, err := client.ExternalAddress(ctx, p.ExternalService, p.Node, p.ExternalHost)
		if err != nil {
			return Settings{}, err
		}
		s.Advertised = append(s.Advertised, "EXTERNAL://"+address)
	}
	if p.FirstForwardedPort != 0 {
		s.Advertised = append(s.Advertised, fmt.Sprint("FORWARDED://localhost:", p.FirstForwardedPort+p.Index))
	}
	return s, nil
}

// Properties returns the settings as a properties file. Labels and addresses need no escaping.
func (s Settings) Properties() string {
	text := "advertised.listeners=" + strings.Join(s.Advertised, ",") + "\n"
	if s.Rack != "" {
		text += "broker.rack=" + s.Rack + "\n"
	}
	return text
}
