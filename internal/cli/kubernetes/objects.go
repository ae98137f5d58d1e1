package kubernetes

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"strconv"
)

// node has the fields that are needed of a Node, which is a machine of the Kubernetes cluster.
type node struct {
	Metadata struct{ Labels map[string]string }
	Status   struct {
		Addresses []struct{ Type, Address string }
	}
}

// service has the fields that are needed of a Service.
type service struct {
	Spec struct {
		Type  string
		Ports []struct{ Port, NodePort int }
	}
	Status struct {
		LoadBalancer struct {
			Ingress []struct{ Hostname, IP string }
		}
	}
}

// NodeLabel returns the value of a label of a Kubernetes node, or "" if the node lacks it.
func (c *Client) NodeLabel(ctx context.Context, nodeName, label string) (string, error) {
	var n node
	if err := c.get(ctx, "nodes/"+nodeName, &n); err != nil {
		return "", err
	}
	return n.Metadata.Labels[label], nil
}

// ExternalAddress returns the host:port at which clients outside Kubernetes reach the first port of
// a Service. The host is that of its load balancer or, for a NodePort, that of the node with the
// given name. A host that is not empty replaces both.
//
// It fails while a load balancer has no address yet.
func (c *Client) ExternalAddress(ctx context.Context, serviceName, nodeName, host string) (string, error) {
	var s service
	if err := c.get(ctx, "namespaces/"+c.namespace+"/services/"+serviceName, &s); err != nil {
		return "", err
	}
	isNodePort := s.Spec.Type == "NodePort"
	isLoadBalancer := s.Spec.Type == "LoadBalancer"
	if len(s.Spec.Ports) == 0 || (!isNodePort && !isLoadBalancer) {
		return "", fmt.Errorf("the Service %s has neither a node port nor a load balancer", serviceName)
	}
	port := s.Spec.Ports[0].Port
	if isNodePort {
		port = s.Spec.Ports[0].NodePort
	}
	var err error
	ingress := s.Status.LoadBalancer.Ingress
	switch {
	case host != "":
	case isNodePort:
		host, err = c.nodeAddress(ctx, nodeName)
	case len(ingress) == 0:
		err = fmt.Errorf("the Service %s has no load balancer yet; see 'kubectl describe service %[1]s'", serviceName)
	default:
		host = cmp.Or(ingress[0].Hostname, ingress[0].IP)
	}
	if err != nil {
		return "", err
	}
	return net.JoinHostPort(host, strconv.Itoa(port)), nil
}

// nodeAddress returns a node's external IP address, or else its internal one.
func (c *Client) nodeAddress(ctx context.Context, nodeName string) (string, error) {
	var n node
	if err := c.get(ctx, "nodes/"+nodeName, &n); err != nil {
		return "", err
	}
	for _, kind := range []string{"ExternalIP", "InternalIP"} {
		for _, a := range n.Status.Addresses {
			if a.Type == kind {
				return a.Address, nil
			}
		}
	}
	return "", fmt.Errorf("the node %s has no IP address; set external.host", nodeName)
}
