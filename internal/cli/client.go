package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/redact"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/security/saslclient"
)

// defaultAddress is the bootstrap address used when none is configured.
const defaultAddress = "127.0.0.1:9092"

// probeTimeout limits the wait for the first response from one address.
const probeTimeout = 5 * time.Second

// client is a Kafka client, with wrappers for single admin requests and for admin operations.
type client struct {
	*kgo.Client
	kadm  *kadm.Client
	admin *admin.Client
	// dialer opens further connections in the same way as the client.
	dialer admin.Dialer
}

// target is the cluster that a command connects to.
type target struct {
	addresses      []string
	dialer         admin.Dialer
	login          saslclient.Config // from which the dialer has its SASL mechanism
	registry       []string          // the schema registry's URLs that the context has
	currentContext string            // its name, if nothing else has chosen the cluster
}

// target returns the seed brokers and the security settings. The flags override the credentials of
// the context, and these override the properties file. A context is a stored, named set of
// connection settings.
func (c *cli) target() (t target, err error) {
	chosen, err := c.chooseContext()
	if err != nil {
		return t, err
	}
	t.registry = chosen.Registry
	t.currentContext = chosen.implicitName
	defer func() { err = t.withContextHint(err) }() // its files may be gone
	s := c.credentials.over(chosen.credentials)     // the flags, with the context's values as defaults
	s.CommandConfig = cmp.Or(s.CommandConfig, c.env.get("MOLDAU_COMMAND_CONFIG"))
	properties, err := s.readProperties(c.env)
	if err != nil {
		return t, err
	}
	t.addresses = []string{defaultAddress}
	// The last list that is not empty wins.
	for _, list := range [][]string{splitList(properties["bootstrap.servers"]), chosen.Bootstrap, c.bootstrap} {
		if len(list) > 0 {
			t.addresses = list
		}
	}
	if t.addresses, err = normalizeAddresses(t.addresses); err != nil {
		return t, err
	}
	t.dialer, t.login, err = s.dialer(properties, c.env)
	return t, err
}

// chooseContext returns the context from the first of these sources that is set: --context,
// MOLDAU_BOOTSTRAP, MOLDAU_CONTEXT, the current context. Only --context applies together with
// --bootstrap-server or --command-config, so that stored credentials never go to another cluster
// by accident.
func (c *cli) chooseContext() (namedContext, error) {
	name := c.context
	if name == "" {
		list := splitList(c.env.get("MOLDAU_BOOTSTRAP"))
		hasBootstrap := len(list) > 0 || len(c.bootstrap) > 0
		hasCommandConfig := c.credentials.CommandConfig != "" || c.env.get("MOLDAU_COMMAND_CONFIG") != ""
		if hasBootstrap || hasCommandConfig {
			return namedContext{Bootstrap: list}, nil
		}
		name = c.env.get("MOLDAU_CONTEXT")
	}
	contexts, err := c.readContexts()
	isImplicit := name == ""
	name = cmp.Or(name, contexts.Current)
	if err != nil {
		return namedContext{}, err
	}
	if name == "" {
		return namedContext{}, nil
	}
	chosen, ok := contexts.Contexts[name]
	if !ok {
		return chosen, unknownContext(name)
	}
	if isImplicit {
		chosen.implicitName = name
	}
	return chosen, nil
}

// withContextHint names the current context in a failure to connect, because the user may have chosen
// it long ago. Of the errors of several addresses it shows the first. err may be nil.
func (t target) withContextHint(err error) error {
	if err == nil || t.currentContext == "" {
		return err
	}
	first := err
	if parts := joinedErrors(err); parts != nil {
		first = parts[0]
	}
	message := fmt.Sprintf("the current context is %q: %v", t.currentContext, first)
	hint := "to use the broker on " + defaultAddress + " instead, run: moldau context use -"
	if _, isUsage := errors.AsType[*usageError](err); isUsage {
		return usagef("%s; %s", message, hint)
	}
	// The hint for a refused connection would be to start a local broker.
	if hinted, ok := errors.AsType[*admin.Error](first); ok && hinted.Hint != "" && !env.Refused(first) {
		hint = hinted.Hint + "; " + hint
	}
	return &admin.Error{Message: message, Hint: hint, Err: err}
}

// splitList splits s at commas and spaces, dropping empty items.
func splitList(s string) []string {
	return strings.FieldsFunc(s, func(r rune) bool { return r == ',' || r == ' ' })
}

// normalizeAddresses validates broker addresses and adds port 9092 to those without a port.
func normalizeAddresses(list []string) ([]string, error) {
	out := make([]string, len(list))
	for i, address := range list {
		if address == "" {
			return nil, usagef("empty broker address; expected host:port")
		}
		for _, protocol := range []string{"PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"} {
			address = strings.TrimPrefix(address, protocol+"://") // as in listeners; Kafka's clients ignore it too
		}
		_, port, err := net.SplitHostPort(address)
		portNumber, portErr := strconv.ParseUint(port, 10, 16)
		isValidPort := portErr == nil && portNumber != 0
		var missing *net.AddrError
		if errors.As(err, &missing) && missing.Err == "missing port in address" {
			address = net.JoinHostPort(strings.Trim(address, "[]"), "9092")
		} else if err != nil || !isValidPort {
			return nil, usagef("invalid broker address %q; expected host:port", redact.URL(address))
		}
		out[i] = address
	}
	return out, nil
}

// withClient returns a RunE that connects to the cluster and calls run with the command's
// arguments. Checks that need no cluster belong in PreRunE, whose errors are usage errors.
func (c *cli) withClient(run func(context.Context, *client, []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		cl, err := c.connect(cmd.Context())
		if err != nil {
			return err
		}
		defer cl.Close()
		return run(cmd.Context(), cl, args)
	}
}

// connect checks that a bootstrap broker responds and returns a client for its cluster. opts are
// applied after the default options. The caller must close the client.
func (c *cli) connect(ctx context.Context, opts ...kgo.Opt) (*client, error) {
	return c.connectQuietly(ctx, append([]kgo.Opt{kgo.WithHooks(&connectWarner{w: c.stderr})}, opts...)...)
}

// connectQuietly is like connect, but the client does not warn about unreachable brokers.
func (c *cli) connectQuietly(ctx context.Context, opts ...kgo.Opt) (*client, error) {
	t, err := c.target()
	if err != nil {
		return nil, err
	}
	addresses, err := c.respondingAddresses(ctx, t)
	if err != nil {
		return nil, err
	}
	t.dialer.Seeds = addresses
	t.dialer.FirstResponseTimeout = max(c.timeout/connectionAttempts, responseGraceMin)
	// A single broker whose advertised address does not lead to it, as in a container with a mapped
	// port, is reached through the bootstrap address.
	t.dialer.Redirect = c.redirectToOnlyBroker(ctx, t)
	common := []kgo.Opt{
		kgo.SeedBrokers(addresses...),
		kgo.ClientID("moldau-cli"),
		kgo.SoftwareNameAndVersion("moldau", c.softwareVersion()),
		kgo.DialTimeout(probeTimeout),
		kgo.RetryTimeout(c.timeout),
		kgo.RequestTimeoutOverhead(min(max(c.timeout, responseGraceMin), responseGraceMax)),
		kgo.RetryBackoffFn(func(int) time.Duration { return retryBackoff }),
		kgo.MetadataMinAge(retryBackoff),
		kgo.DisableClientMetrics(),
		kgo.MaxDecompressBatchBytes(math.MaxInt32), // the default is less than a broker accepts
	}
	cl, err := kgo.NewClient(slices.Concat(common, t.dialer.Options(), opts)...)
	if err != nil {
		return nil, &usageError{err}
	}
	connected := &client{cl, kadm.NewClient(cl), admin.NewClient(cl), t.dialer}
	connected.kadm.SetTimeoutMillis(saturate.Int32Millis(c.timeout))
	connected.admin.SetRequestTimeout(c.timeout)
	return connected, nil
}

// Some requests tell the broker how long it may take. Beyond that time, the client waits for the
// response as long as --timeout, but within these limits.
const responseGraceMin, responseGraceMax = 3 * time.Second, 10 * time.Second

// connectionAttempts is how many connections to silent brokers fit into --timeout.
const connectionAttempts = 5

// retryBackoff is the delay between retries. It is short because a user is waiting.
const retryBackoff = 250 * time.Millisecond

// probeGrace is how long the other bootstrap addresses may take once one has responded.
const probeGrace = 100 * time.Millisecond

// respondingAddresses returns the addresses that respond as Kafka brokers. If there are none, it
// returns the joined errors of all. The client must not get the others as seeds: it keeps sending
// requests to its seeds in turn, and does not retry every request after a refused connection.
func (c *cli) respondingAddresses(ctx context.Context, t target) (responding []string, err error) {
	addresses := t.addresses
	probing, cancel := context.WithCancel(ctx)
	defer cancel()
	errs := make([]error, len(addresses))
	var wg sync.WaitGroup
	for i, address := range addresses {
		wg.Go(func() {
			errs[i] = probe(probing, t.dialer, address, min(c.timeout, probeTimeout))
			if errs[i] == nil {
				time.AfterFunc(probeGrace, cancel)
			}
		})
	}
	wg.Wait()
	for i, address := range addresses {
		if errs[i] == nil {
			responding = append(responding, address)
		}
	}
	if len(responding) > 0 {
		return responding, nil
	}
	return nil, cmp.Or(context.Cause(ctx), t.withContextHint(errors.Join(errs...)))
}

// connectWarner is a kgo hook that prints one warning when a broker becomes unreachable and one
// line when it is back. Without it the client would retry silently. The usual cause is an
// advertised address that is not reachable from this machine.
type connectWarner struct {
	w  io.Writer
	mu struct {
		sync.Mutex
		warned map[int32]bool // by broker ID: the last connection attempt has failed
	}
}

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (w *connectWarner) OnBrokerConnect(meta kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	if meta.NodeID < 0 || errors.Is(err, context.Canceled) || errors.Is(err, kgo.ErrClientClosed) {
		return // seed brokers have negative IDs and need not all be reachable
	}
	w.mu.Lock()
	wasDown := w.mu.warned[meta.NodeID]
	isDown := err != nil
	if w.mu.warned == nil {
		w.mu.warned = make(map[int32]bool)
	}
	w.mu.warned[meta.NodeID] = isDown
	w.mu.Unlock()
	if wasDown == isDown {
		return
	}
	label := fmt.Sprintf("broker %d, advertised as %s",
		meta.NodeID, net.JoinHostPort(meta.Host, strconv.Itoa(int(meta.Port))))
	if err != nil {
		fmt.Fprintf(w.w, "moldau: %s: %v; retrying\n", label, admin.Translate(err))
		return
	}
	fmt.Fprintf(w.w, "moldau: %s: reconnected\n", label)
}
