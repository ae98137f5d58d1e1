package env

import (
	"context"
	"fmt"
	"net"
	"slices"
)

// resolvesToSelf reports whether name resolves to the address of an interface of this machine.
func resolvesToSelf(ctx context.Context, name string) (bool, error) {
	resolved, err := net.DefaultResolver.LookupIP(ctx, "ip", name)
	if err != nil {
		return false, err
	}
	own, err := net.InterfaceAddrs()
	if err != nil {
		return false, fmt.Errorf("list the addresses of this machine: %w", err)
	}
	return slices.ContainsFunc(own, func(addr net.Addr) bool {
		network, ok := addr.(*net.IPNet)
		return ok && slices.ContainsFunc(resolved, network.IP.Equal)
	}), nil
}
