package broker

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"runtime"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/control/quorum"
	"github.com/moldau/moldau/internal/node/listener/httpserver"
	"github.com/moldau/moldau/internal/node/observe/diagnostics"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/security/tlsconfig"
)

// withRecentLog returns the options with a logger that keeps its newest lines, unless they have one.
func (o Options) withRecentLog() Options {
	if o.recentLog == nil {
		o.recentLog = diagnostics.NewRecentLog()
		o.Logger = o.recentLog.Tee(o.Logger)
	}
	return o
}

func (b *Broker) newDiagnostics(opt Options) *diagnostics.Collector {
	isBroker := b.config.IsBroker()
	return diagnostics.New(diagnostics.Options{
		Clock:       b.env.Clock,
		Log:         opt.recentLog,
		StatusPages: http.HandlerFunc(b.serveStatusPage),
		Node:        func() wire.NodeReport { return b.reportNode(isBroker) },
		Config:      func() diagnostics.Config { return b.reportConfig(opt) },
	})
}

// hasQuorumReplica reports whether the startup has opened the metadata log. The node's ID and cluster
// are final by then.
func (b *Broker) hasQuorumReplica() bool { return b.cluster.Raft() != nil }

func (b *Broker) reportNode(isBroker bool) wire.NodeReport {
	report := wire.NodeReport{
		ID:        int32(ident.NoBroker),
		IsBroker:  isBroker,
		Build:     b.version,
		Go:        runtime.Version(),
		Platform:  runtime.GOOS + "/" + runtime.GOARCH,
		CPUs:      runtime.GOMAXPROCS(0),
		Host:      b.hostname(),
		ProcessID: os.Getpid(),
		StartedAt: b.startedAt.UTC(),
		Time:      b.env.Clock.Now().UTC(),
	}
	if !b.hasQuorumReplica() {
		return report
	}
	report.ID = int32(b.config.NodeID)
	report.ClusterID = b.logs.ClusterID()
	report.Quorum = quorumView(b.cluster.Quorum())
	report.Security = b.securityView()
	for registered := range b.cluster.Committed().Brokers() {
		report.Brokers = append(report.Brokers, int32(registered.ID))
	}
	return report
}

func quorumView(s quorum.Status) *wire.QuorumView {
	view := &wire.QuorumView{
		Leader:        int32(ident.NoBroker),
		Epoch:         int32(s.Epoch),
		LogEnd:        int64(s.End),
		HighWatermark: int64(s.HighWatermark),
	}
	if s.Leader != nil {
		view.Leader = int32(s.Leader.ID)
	} else if s.NoLeader != nil {
		view.NoLeader = s.NoLeader.Error()
	}
	for _, v := range s.Voters {
		view.Voters = append(view.Voters, int32(v.ID))
	}
	return view
}

func (b *Broker) reportConfig(opt Options) diagnostics.Config {
	c := diagnostics.Config{Static: opt.Settings, OtherSecrets: opt.Secrets}
	if c.Static == nil {
		c.Static = diagnostics.SettingsOf(opt.Static)
	}
	if b.hasQuorumReplica() {
		im := b.cluster.Committed()
		// The broker resource without a name holds the defaults of all brokers.
		c.ClusterWide = im.Config(metadata.Resource{Type: staterecord.BrokerResource})
		c.OwnDynamic = im.Config(metadata.Resource{
			Type: staterecord.BrokerResource,
			Name: strconv.Itoa(int(b.config.NodeID)),
		})
	}
	return c
}

// sendToNode sends a request to a voter or a registered broker. It needs no active controller.
func (b *Broker) sendToNode(ctx context.Context, id ident.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	if b.cluster.Image().Broker(id) != nil {
		return b.brokers.Request(ctx, id, req)
	}
	for _, v := range b.cluster.Quorum().Voters {
		if v.ID == id && v.Endpoints != "" {
			return b.controllerPool.RequestAt(ctx, v.Endpoints, id, req)
		}
	}
	return nil, fmt.Errorf("node %d is neither a registered broker nor a voter", id)
}

// diagnosticsRoute returns the route of /debug/. A client needs ALTER on the cluster, which
// everybody has if ACLs are off. The HTTP port is often open to more clients than the Kafka ports,
// so a client without credentials must also be on this machine.
func (b *Broker) diagnosticsRoute() httpserver.Route {
	pages := diagnostics.Handler(b.diagnostics)
	serve := func(w http.ResponseWriter, r *http.Request) {
		switch {
		case httpserver.Principal(r) == tlsconfig.Anonymous && !diagnostics.IsLocal(r):
			http.Error(w, "without credentials, /debug/ is served only at localhost on the node's own machine; "+
				"from elsewhere, use: moldau debug", http.StatusForbidden)
		case !b.authorizeRequest(r, access.Alter, access.Cluster, access.ClusterName, false /* quiet */):
			http.Error(w, "ALTER permission on the cluster is required", http.StatusForbidden)
		default:
			pages.ServeHTTP(w, r)
		}
	}
	onlyLocal := ""
	if b.config.ExposesPasswords(b.config.HTTPListener, b.config.PasswordListener()) {
		onlyLocal = "/debug/ takes no password from the network in plain text; use 'moldau debug' without --http, or " +
			config.PlainTextPasswordsRemedy
	}
	return httpserver.Route{
		Handler:      http.HandlerFunc(serve),
		Refusal:      refuseOtherMachines(onlyLocal),
		Login:        b.diagnosticsLogin(),
		WriteTimeout: diagnostics.WriteTimeout,
	}
}

// diagnosticsLogin returns how clients log in to /debug/. It admits only those who could also use
// one of the node's Kafka listeners.
func (b *Broker) diagnosticsLogin() httpserver.Login {
	listeners := slices.Concat(b.config.Listeners, b.config.ControllerListeners)
	usesSASL := func(l config.Listener) bool { return b.config.Security[l.Name].UsesSASL() }
	isOpen := func(l config.Listener) bool { return !b.config.Security[l.Name].Authenticates() }
	login := b.passwordLogin(b.config.PasswordListener())
	// The HTTP port may accept client certificates that are meant only for scraping metrics. ACLs
	// can restrict such a client. Without them, it must not bypass the password that Kafka clients
	// need.
	login.Certificate = b.config.Authorization.Enabled || !slices.ContainsFunc(listeners, usesSASL)
	login.Anonymous = slices.ContainsFunc(listeners, isOpen)
	return login
}
