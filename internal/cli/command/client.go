package command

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
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/redact"
	"github.com/moldau/moldau/internal/security/saslclient"
)

// defaultAddress is the bootstrap address used when none is configured.
const defaultAddress = "127.0.0.1:9092"

// ProbeTimeout limits the wait for the first response from one address.
const ProbeTimeout = 5 * time.Second

// FetchBytesMax limits a Fetch response. One that outlasts the timeout is requested again and again, so
// the default of 50 MiB would deliver nothing over a slow link.
const FetchBytesMax = 2 << 20

// Client is a Kafka client, with the operations of package admin.
type Client struct {
	*kgo.Client
	Admin *admin.Client
	// dialer opens further connections in the same way as the client.
	Dialer admin.Dialer
}

// Target is the cluster that a command connects to.
type Target struct {
	Addresses      []string
	Dialer         admin.Dialer
	Login          saslclient.Config // from which the dialer has its SASL mechanism
	registry       []string          // the schema registry's URLs that the context has
	currentContext string            // its name, if nothing else has chosen the cluster
}

// Target returns the seed brokers and the security settings. The flags override the credentials of
// the context, and these override the properties file. A context is a stored, named set of
// connection settings.
func (c *CLI) Target() (t Target, err error) {
	chosen, err := c.chooseContext()
	if err != nil {
		return t, err
	}
	t.registry = chosen.Registry
	t.currentContext = chosen.implicitName
	defer func() { err = t.withContextHint(err) }() // its files may be gone
	s := c.credentials.over(chosen.Credentials)     // the flags, with the context's values as defaults
	s.CommandConfig = cmp.Or(s.CommandConfig, c.Env.Get("MOLDAU_COMMAND_CONFIG"))
	properties, err := s.ReadProperties(c.Env)
	if err != nil {
		return t, err
	}
	t.Addresses = []string{defaultAddress}
	// The last list that is not empty wins.
	for _, list := range [][]string{SplitList(properties["bootstrap.servers"]), chosen.Bootstrap, c.bootstrap} {
		if len(list) > 0 {
			t.Addresses = list
		}
	}
	if t.Addresses, err = NormalizeAddresses(t.Addresses); err != nil {
		return t, err
	}
	t.Dialer, t.Login, err = s.dialer(properties, c.Env)
	t.Dialer.Resolver = c.resolver
	t.Dialer.LookupTimeout = c.Timeout
	return t, err
}

// WithContext returns a CLI for the cluster of a stored context. No connection flag or variable of c applies to
// it, so that the credentials of one cluster do not go to the other.
func (c *CLI) WithContext(name string) *CLI {
	other := New(c.Version, nil /* environ */, c.Stdin, c.Stdout, c.Stderr)
	other.Env = slices.DeleteFunc(slices.Clone(c.Env), func(variable string) bool {
		return strings.HasPrefix(variable, "MOLDAU_") && !strings.HasPrefix(variable, "MOLDAU_CONFIG_DIR=")
	})
	other.Timeout = c.Timeout
	other.root = c.root
	other.context = name
	return other
}

// chooseContext returns the context from the first of these sources that is set: --context,
// MOLDAU_BOOTSTRAP, MOLDAU_CONTEXT, the current context. Only --context applies together with
// --bootstrap-server or --command-config, so that stored credentials never go to another cluster
// by accident.
func (c *CLI) chooseContext() (namedContext, error) {
	name := c.context
	if name == "" {
		list := SplitList(c.Env.Get("MOLDAU_BOOTSTRAP"))
		hasBootstrap := len(list) > 0 || len(c.bootstrap) > 0
		hasCommandConfig := c.credentials.CommandConfig != "" || c.Env.Get("MOLDAU_COMMAND_CONFIG") != ""
		if hasBootstrap || hasCommandConfig {
			return namedContext{Bootstrap: list}, nil
		}
		name = c.Env.Get("MOLDAU_CONTEXT")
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
func (t Target) withContextHint(err error) error {
	if err == nil || t.currentContext == "" {
		return err
	}
	first := err
	if parts := JoinedErrors(err); parts != nil {
		first = parts[0]
	}
	message := fmt.Sprintf("the current context is %q: %v", t.currentContext, first)
	hint := "to use the broker on " + defaultAddress + " instead, run: moldau context use -"
	if _, isUsage := errors.AsType[*usageError](err); isUsage {
		return Usagef("%s; %s", message, hint)
	}
	// The hint for a refused connection would be to start a local broker.
	if hinted, ok := errors.AsType[*admin.Error](first); ok && hinted.Hint != "" && !env.Refused(first) {
		hint = hinted.Hint + "; " + hint
	}
	return &admin.Error{Message: message, Hint: hint, Err: err}
}

// SplitList splits s at commas and spaces, dropping empty items.
func SplitList(s string) []string {
	return strings.FieldsFunc(s, func(r rune) bool { return r == ',' || r == ' ' })
}

// NormalizeAddresses validates broker addresses and adds port 9092 to those without a port.
func NormalizeAddresses(list []string) ([]string, error) {
	out := make([]string, len(list))
	for i, address := range list {
		if address == "" {
			return nil, Usagef("empty broker address; expected host:port")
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
			return nil, Usagef("invalid broker address %q; expected host:port", redact.URL(address))
		}
		out[i] = address
	}
	return out, nil
}

// WithClient returns a RunE that connects to the cluster and calls run with the command's
// arguments. Checks that need no cluster belong in PreRunE, whose errors are usage errors.
func (c *CLI) WithClient(run func(context.Context, *Client, []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		defer c.ShowWaiting()()
		cl, err := c.Connect(cmd.Context())
		if err != nil {
			return err
		}
		defer cl.Close()
		return run(cmd.Context(), cl, args)
	}
}

// Connect checks that a bootstrap broker responds and returns a client for its cluster. opts are
// applied after the default options. The caller must close the client.
func (c *CLI) Connect(ctx context.Context, opts ...kgo.Opt) (*Client, error) {
	if len(opts) == 0 {
		opts = []kgo.Opt{c.TrackChanges()}
	}
	cl, err := c.ConnectQuietly(ctx, append([]kgo.Opt{WarnOfUnreachableBrokers(c.Stderr)}, opts...)...)
	if err != nil {
		return nil, err
	}
	var warned sync.Map
	cl.Admin.OnOmission = func(sentence string) {
		if _, isRepeated := warned.LoadOrStore(sentence, true); !isRepeated {
			fmt.Fprintf(c.Stderr, "warning: %s; to wait longer, increase --timeout\n", sentence)
		}
	}
	return cl, nil
}

// TrackChanges returns the option with which an error says if the outcome of a change is unknown. Connect adds it
// unless it gets other options, as from a command that produces or consumes, and says itself how far it has come.
func (c *CLI) TrackChanges() kgo.Opt {
	return kgo.WithHooks(cmp.Or(c.changes, new(admin.SentChanges)))
}

// ConnectQuietly is like Connect, but the client does not warn about unreachable or silent brokers.
func (c *CLI) ConnectQuietly(ctx context.Context, opts ...kgo.Opt) (*Client, error) {
	t, err := c.Target()
	if err != nil {
		return nil, err
	}
	found, err := t.Dialer.FindResponding(ctx, t.Addresses, min(c.Timeout, ProbeTimeout))
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), t.withContextHint(err))
	}
	c.rememberPrincipal(t.principal())
	t.Dialer.Seeds = found.Addresses
	t.Dialer.FirstResponseTimeout = max(c.Timeout/connectionAttempts, responseGraceMin)
	// A single broker whose advertised address does not lead to it, as in a container with a mapped
	// port, is reached through the bootstrap address.
	t.Dialer.Redirect = c.redirectToOnlyBroker(ctx, t.Dialer, found)
	common := []kgo.Opt{
		kgo.SeedBrokers(found.Addresses...),
		kgo.ClientID("moldau-cli"),
		kgo.SoftwareNameAndVersion("moldau", c.SoftwareVersion()),
		kgo.DialTimeout(ProbeTimeout),
		kgo.RetryTimeout(c.Timeout),
		kgo.RequestTimeoutOverhead(min(max(c.Timeout, responseGraceMin), responseGraceMax)),
		kgo.RetryBackoffFn(func(int) time.Duration { return admin.RetryBackoff }),
		kgo.MetadataMinAge(admin.RetryBackoff),
		kgo.FetchMaxBytes(FetchBytesMax),
		kgo.DisableClientMetrics(),
		kgo.MaxDecompressBatchBytes(math.MaxInt32), // the default is less than a broker accepts
	}
	cl, err := kgo.NewClient(slices.Concat(common, t.Dialer.Options(), opts)...)
	if err != nil {
		return nil, &usageError{err}
	}
	connected := &Client{cl, admin.NewClient(cl), t.Dialer}
	connected.Admin.Bootstrap = t.Addresses
	connected.Admin.ConnectTime = found.ConnectTime
	connected.Admin.SetRequestTimeout(c.Timeout)
	return connected, nil
}

// Some requests tell the broker how long it may take. Beyond that time, the client waits for the
// response as long as --timeout, but within these limits.
const responseGraceMin, responseGraceMax = 3 * time.Second, 10 * time.Second

// connectionAttempts is how many connections to silent brokers fit into --timeout.
const connectionAttempts = 5

// WarnOfUnreachableBrokers returns the option with which a client tells w of the brokers that it cannot
// reach.
func WarnOfUnreachableBrokers(w io.Writer) kgo.Opt { return kgo.WithHooks(&connectWarner{w: w}) }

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

// SourceFlags name another cluster, from which a command reads.
type SourceFlags struct {
	Bootstrap     []string
	CommandConfig string
}

// ForSourceCluster returns the invocation that connects to the brokers that the flags name. Other
// brokers get none of this cluster's credentials. With only --source-command-config, the brokers
// are the bootstrap.servers of that file, or else the default local address.
func (c *CLI) ForSourceCluster(o SourceFlags) *CLI {
	if len(o.Bootstrap) == 0 && o.CommandConfig == "" {
		return c
	}
	source := *c
	source.bootstrap = o.Bootstrap
	source.context = ""
	source.credentials = Credentials{CommandConfig: o.CommandConfig}
	// These empty values come last, so they hide those of the environment.
	source.Env = slices.Concat(c.Env, Environ{
		"MOLDAU_BOOTSTRAP=", "MOLDAU_COMMAND_CONFIG=", "MOLDAU_SASL_PASSWORD=", "MOLDAU_TLS_KEY_PASSWORD=",
	})
	return &source
}
