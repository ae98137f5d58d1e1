package broker

import (
	"crypto/ed25519"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/listener/prelogin"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/security/saslclient"
)

const (
	scramJAAS = "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required "
	plainJAAS = "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required "
)

// saslConfigs puts SASL on both listeners of a test cluster. The user admin has the password
// admin-secret.
func saslConfigs(overrides ...string) []string {
	return append([]string{
		"listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
		"inter.broker.listener.name=PLAINTEXT",
		"sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256,PLAIN",
		scramJAAS + `username="node" password="node-secret";`,
		"moldau.sasl.initial.users=admin:admin-secret",
	}, overrides...)
}

func plainLogin(user, password string) sasl.Mechanism {
	return plain.Auth{User: user, Pass: password}.AsMechanism()
}

func scramLogin(user, password string) sasl.Mechanism {
	return scram.Auth{User: user, Pass: password}.AsSha512Mechanism()
}

// rawConn is a client connection that sends exactly what a test asks for, and ignores throttle times.
type rawConn struct {
	t *testing.T
	net.Conn
	clientID string
}

func (c *testCluster) connect(id ident.BrokerID) *rawConn {
	c.t.Helper()
	conn, err := c.dial(c.context(), "", c.node(id).host+":9092")
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { conn.Close() })
	return &rawConn{t: c.t, Conn: conn}
}

// exchangeFrame sends a frame that includes its size, and returns the next frame without its size.
func (r *rawConn) exchangeFrame(frame []byte) ([]byte, error) {
	var size [4]byte
	if _, err := r.Write(frame); err != nil {
		return nil, err
	}
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return nil, err
	}
	response := make([]byte, binary.BigEndian.Uint32(size[:]))
	_, err := io.ReadFull(r, response)
	return response, err
}

func (r *rawConn) request(req kmsg.Request) (kmsg.Response, error) {
	frame, err := r.exchangeFrame(kmsg.NewRequestFormatter(kmsg.FormatterClientID(r.clientID)).AppendRequest(nil,
		req, 0))
	if err != nil {
		return nil, err
	}
	resp := req.ResponseKind()
	return resp, resp.ReadFrom(frame[len(wire.AppendResponseHeader(nil, wire.Key(req.Key()), req.GetVersion(), 0)):])
}

func mustRequest[R kmsg.Response](r *rawConn, req kmsg.Request) R {
	r.t.Helper()
	resp, err := r.request(req)
	if err != nil {
		r.t.Fatalf("%s: %v", wire.Key(req.Key()), err)
	}
	return resp.(R)
}

// isServed reports whether the broker responds to an ordinary request.
func (r *rawConn) isServed() bool {
	_, err := r.request(&kmsg.MetadataRequest{Version: 9})
	return err == nil
}

// login authenticates after a SaslHandshake request of the given version, and returns the lifetime
// of the session.
func (r *rawConn) login(version int16, m sasl.Mechanism) (lifetime time.Duration, err error) {
	handshake := mustRequest[*kmsg.SASLHandshakeResponse](r, &kmsg.SASLHandshakeRequest{
		Version:   version,
		Mechanism: m.Name(),
	})
	if handshake.ErrorCode != 0 {
		return 0, kerr.ErrorForCode(handshake.ErrorCode)
	}
	session, token, err := m.Authenticate(r.t.Context(), "")
	for done := false; !done && err == nil; {
		if version == 0 {
			token, err = r.exchangeFrame(append(binary.BigEndian.AppendUint32(nil, uint32(len(token))), token...))
		} else {
			resp := mustRequest[*kmsg.SASLAuthenticateResponse](r, &kmsg.SASLAuthenticateRequest{
				Version:       2,
				SASLAuthBytes: token,
			})
			token = resp.SASLAuthBytes
			lifetime = time.Duration(resp.SessionLifetimeMillis) * time.Millisecond
			if resp.ErrorCode != 0 {
				err = fmt.Errorf("%w: %s", kerr.ErrorForCode(resp.ErrorCode), *resp.ErrorMessage)
			}
		}
		if err == nil {
			done, token, err = session.Challenge(token)
		}
	}
	return lifetime, err
}

func (r *rawConn) mustLogin(m sasl.Mechanism) *rawConn {
	r.t.Helper()
	if _, err := r.login(1, m); err != nil {
		r.t.Fatalf("log in with %s: %v", m.Name(), err)
	}
	return r
}

// setUser stores a SCRAM-SHA-512 credential, or deletes it if the password is empty.
func (c *testCluster) setUser(user, password string) {
	c.t.Helper()
	deletions := []kadm.DeleteSCRAM{{User: user, Mechanism: kadm.ScramSha512}}
	upserts := []kadm.UpsertSCRAM(nil)
	if password != "" {
		deletions = nil
		upserts = []kadm.UpsertSCRAM{{User: user, Mechanism: kadm.ScramSha512, Iterations: 4096, Password: password}}
	}
	client := c.client(kgo.SASL(scramLogin("admin", "admin-secret")))
	defer client.Close()
	altered, err := kadm.NewClient(client).AlterUserSCRAMs(c.context(), deletions, upserts)
	if err = errors.Join(err, altered.Error()); err != nil {
		c.t.Fatal(err)
	}
	offset := c.activeController().cluster.Image().Offset()
	c.awaitImages("the user has changed", func(im *metadata.Image) bool { return im.Offset() >= offset })
}

func TestSASLLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, saslConfigs()...)
		c.setUser("a=b,c", "pass word é")
		for _, version := range []int16{0, 1} {
			for _, m := range []sasl.Mechanism{
				plainLogin("admin", "admin-secret"), scramLogin("admin", "admin-secret"),
				scram.Auth{User: "admin", Pass: "admin-secret"}.AsSha256Mechanism(),
				plainLogin("a=b,c", "pass word é"), scramLogin("a=b,c", "pass word é"),
			} {
				r := c.connect(1)
				if lifetime, err := r.login(version, m); err != nil || lifetime != 0 || !r.isServed() {
					t.Errorf("%s after SaslHandshake v%d: lifetime %v, error %v", m.Name(), version, lifetime, err)
				}
				if _, err := r.login(1, m); !errors.Is(err, kerr.IllegalSaslState) || !r.isServed() {
					t.Errorf("a second login returned %v", err)
				}
			}
		}
		const wrong, identity = "invalid username or password", "authorization ID differs"
		for _, tt := range []struct {
			m    sasl.Mechanism
			want string
		}{
			{plainLogin("admin", "wrong-secret"), wrong},
			{plainLogin("nobody", "admin-secret"), wrong},
			{scramLogin("admin", "wrong-secret"), wrong},
			{scramLogin("nobody", "admin-secret"), wrong},
			{scramLogin("node", "wrong-secret"), wrong},
			{scram.Auth{User: "a=b,c", Pass: "pass word é"}.AsSha256Mechanism(), wrong},
			{plain.Auth{Zid: "node", User: "admin", Pass: "admin-secret"}.AsMechanism(), identity},
			{scram.Auth{
				User:    "admin",
				Pass:    "admin-secret",
				IsToken: true,
			}.AsSha512Mechanism(), "delegation tokens are disabled"},
		} {
			r, start := c.connect(1), time.Now()
			_, err := r.login(1, tt.m)
			if !errors.Is(err, kerr.SaslAuthenticationFailed) || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("%s: got %v, want %q", tt.m.Name(), err, tt.want)
			}
			if took := time.Since(start); took < 100*time.Millisecond || r.isServed() {
				t.Errorf("%s: the login failed after %v, or the connection is open", tt.m.Name(), took)
			}
			if _, err := c.connect(1).login(0, tt.m); err == nil {
				t.Errorf("%s succeeded with raw tokens", tt.m.Name())
			}
		}
		failures := c.metric(`kafka_server_socket_server_metrics_failed_authentication_total{listener="PLAINTEXT"}`, 1)
		if failures != 16 {
			t.Errorf("%v failures were counted, want 16", failures)
		}
		if log := c.node(1).log.String(); strings.Contains(log, "-secret") || !strings.Contains(log, "User:nobody") {
			t.Error("the log contains a password, or lacks a failed login")
		}
	})
}

func TestNothingIsServedBeforeTheLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, saslConfigs()...)
		handshake := func(mechanism string) kmsg.Request {
			return &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: mechanism}
		}
		versions := kmsg.NewPtrApiVersionsRequest()
		for name, before := range map[string][]kmsg.Request{
			"nothing":     nil,
			"ApiVersions": {versions},
			"a handshake": {versions, handshake("PLAIN")},
			"Kerberos":    {handshake("GSSAPI")},
			"half of SCRAM": {
				handshake("SCRAM-SHA-512"), &kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("n,,n=admin,r=nonce")},
			},
		} {
			r := c.connect(1)
			for _, req := range before {
				mustRequest[kmsg.Response](r, req)
			}
			if r.isServed() {
				t.Errorf("a request was served after %s", name)
			}
		}
		_, err := c.connect(1).request(&kmsg.SASLAuthenticateRequest{
			SASLAuthBytes: []byte("\x00admin\x00admin-secret"),
		})
		if err == nil {
			t.Error("a token was accepted without a handshake")
		}
	})
}

func TestReauthentication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, saslConfigs("connections.max.reauth.ms=60000")...)
		c.setUser("alice", "first")
		alice := scramLogin("alice", "first")
		var conns [5]*rawConn
		for i := range conns {
			conns[i] = c.connect(1)
			if lifetime, err := conns[i].login(1, alice); err != nil || lifetime != time.Minute {
				t.Fatalf("lifetime %v, error %v", lifetime, err)
			}
		}
		time.Sleep(59 * time.Second)
		if !conns[0].isServed() {
			t.Error("the session expired early")
		}
		time.Sleep(2 * time.Second)
		if conns[0].isServed() {
			t.Error("an expired session was served")
		}
		if !conns[1].mustLogin(alice).isServed() {
			t.Error("an idle connection was not served after its re-authentication")
		}
		if _, err := conns[1].login(1, alice); !errors.Is(err, kerr.IllegalSaslState) {
			t.Errorf("an immediate second re-authentication returned %v", err)
		}
		c.setUser("bob", "second")
		for i, m := range []sasl.Mechanism{scramLogin("bob", "second"), plainLogin("alice", "first"), alice} {
			if i == 2 {
				c.setUser("alice", "third")
			}
			_, err := conns[2+i].login(1, m)
			if !errors.Is(err, kerr.SaslAuthenticationFailed) || conns[2+i].isServed() {
				t.Errorf("re-authentication %d returned %v, or left the connection open", i, err)
			}
		}
	})
}

// startIdentityProviders serves /keys and /token on port 8080 of each node's machine. A token names the
// client that asked for it, and is valid for five seconds.
func (c *testCluster) startIdentityProviders() {
	key := jose.JSONWebKey{KeyID: "1", Key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))}
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: key}, nil)
	if err != nil {
		c.t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body any = jose.JSONWebKeySet{Keys: []jose.JSONWebKey{key.Public()}}
		if client, _, _ := r.BasicAuth(); r.URL.Path == "/token" {
			token, _ := jwt.Signed(signer).Claims(map[string]any{
				"iss": "provider",
				"aud": "moldau",
				"sub": client,
				"iat": 0,
				"exp": time.Now().Unix() + 5,
			}).Serialize()
			body = map[string]any{"access_token": token, "expires_in": 5}
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(body) // the node reports a failure
	})}
	c.t.Cleanup(func() { server.Close() })
	for _, n := range c.nodes {
		listener, err := c.net.NewProcess(n.host).Listen(c.context(), n.host+":8080")
		if err != nil {
			c.t.Fatal(err)
		}
		go func() { _ = server.Serve(listener) }() // returns when the server is closed
	}
}

// Kafka 4.4 completes the login, reports the lifetime 0, and closes the connection at the next request.
func TestTokenWithinTheClockSkewGetsNoSession(t *testing.T) {
	for _, reauth := range []string{"0", "60000"} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 1, saslConfigs("sasl.enabled.mechanisms=SCRAM-SHA-512,OAUTHBEARER",
				"sasl.oauthbearer.expected.issuer=provider", "sasl.oauthbearer.expected.audience=moldau",
				"sasl.oauthbearer.jwks.endpoint.url=http://localhost:8080/keys",
				"connections.max.reauth.ms="+reauth)...)
			c.startIdentityProviders()
			c.start(1)
			key := jose.JSONWebKey{KeyID: "1", Key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))}
			signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: key}, nil)
			if err != nil {
				t.Fatal(err)
			}
			for seconds, isValid := range map[int64]bool{-10: false, 10: true} {
				claims := map[string]any{"iss": "provider", "aud": "moldau", "sub": "alice", "iat": 0}
				claims["exp"] = time.Now().Unix() + seconds
				token, _ := jwt.Signed(signer).Claims(claims).Serialize() // the login would fail
				conn := c.connect(1)
				lifetime, err := conn.login(1, oauth.Auth{Token: token}.AsMechanism())
				if err != nil || (lifetime > 0) != isValid || conn.isServed() != isValid {
					t.Errorf("expiry in %d s: lifetime %s, error %v; want served: %t", seconds, lifetime, err, isValid)
				}
				credentials := saslclient.Config{Mechanism: "OAUTHBEARER", Token: token}
				verdict, err := c.broker(1).sasl.authenticators["PLAINTEXT"].Check(t.Context(),
					prelogin.Origin{}, credentials)
				if err != nil || (verdict.User != "") != isValid {
					t.Errorf("expiry in %d s: the console gets %+v, error %v", seconds, verdict, err)
				}
			}
		})
	}
}

// TestSASLBetweenNodes forms a cluster with ACLs, in which every connection needs a login. It
// replicates beyond the lifetime of a session, and restarts all nodes.
func TestSASLBetweenNodes(t *testing.T) {
	for name, configs := range map[string][]string{
		"SCRAM": nil,
		"PLAIN": {
			"sasl.mechanism.inter.broker.protocol=PLAIN", "sasl.mechanism.controller.protocol=PLAIN",
			"listener.name.plaintext.plain." + plainJAAS + `username="node" password="x" user_node="x";`,
			"listener.name.controller.plain." + plainJAAS + `username="node" password="y" user_node="y";`,
		},
		"OAUTHBEARER": {
			"sasl.enabled.mechanisms=OAUTHBEARER,SCRAM-SHA-512",
			"sasl.oauthbearer.expected.issuer=provider", "sasl.oauthbearer.expected.audience=moldau",
			"sasl.oauthbearer.jwks.endpoint.url=http://localhost:8080/keys",
			"sasl.oauthbearer.token.endpoint.url=http://localhost:8080/token",
			`sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required clientId="node" clientSecret="x";`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, saslConfigs(slices.Concat(configs, []string{
					"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
					"super.users=User:node;User:admin",
					"connections.max.reauth.ms=2000",
				})...)...)
				c.startIdentityProviders()
				c.start(c.ids()...)
				c.awaitBrokers(3)
				client := c.client(kgo.SASL(scramLogin("admin", "admin-secret")))
				_, err := kadm.NewClient(client).CreateTopic(c.context(), 1, 3, map[string]*string{
					"min.insync.replicas": new("3"),
				}, "t")
				if err != nil {
					t.Fatal(err)
				}
				for range 3 {
					time.Sleep(3 * time.Second)
					if err := client.ProduceSync(c.context(), &kgo.Record{Topic: "t"}).FirstErr(); err != nil {
						t.Fatal(err)
					}
				}
				client.Close()
				for _, id := range c.ids() {
					if strings.Contains(c.node(id).log.String(), "has expired") {
						t.Errorf("a session has expired on node %d", id)
					}
				}
				c.setUser("admin", "changed")
				for _, id := range c.ids() {
					c.kill(id)
				}
				c.start(c.ids()...)
				c.awaitISR("t", 0, 3)
				for _, id := range c.ids() {
					c.connect(id).mustLogin(scramLogin("admin", "changed"))
					if _, err := c.connect(id).login(1, scramLogin("admin", "admin-secret")); err == nil {
						t.Errorf("node %d accepts the initial password after it was changed", id)
					}
				}
			})
		})
	}
}

func TestNodeWithWrongPassword(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, saslConfigs()...)
		c.node(3).config = append(c.node(3).config, scramJAAS+`username="node" password="wrong-secret";`)
		c.launch(3)
		c.await("node 3 runs", func() bool { return c.node(3).log.String() != "" })
		c.launch(1)
		c.launch(2)
		c.await("node 3 says why it cannot join", func() bool {
			return strings.Contains(c.node(3).log.String(), "invalid username or password; check sasl.jaas.config")
		})
	})
}

// An operator who deletes every user must not get the initial ones back with their old passwords.
func TestInitialUsersDoNotReturn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, saslConfigs()...)
		c.setUser("admin", "new-secret")
		r := c.connect(1)
		if _, err := r.login(1, scramLogin("admin", "new-secret")); err != nil {
			t.Fatal(err)
		}
		for i, want := range []errcode.Code{errcode.None, errcode.InvalidRequest} {
			resp := mustRequest[*kmsg.AlterUserSCRAMCredentialsResponse](r, &kmsg.AlterUserSCRAMCredentialsRequest{
				Deletions: []kmsg.AlterUserSCRAMCredentialsRequestDeletion{{Name: "admin", Mechanism: int8(i + 1)}},
			})
			if got := errcode.Code(resp.Results[0].ErrorCode); got != want {
				t.Errorf("deleting credential %d of 2 returned %s, want %s", i+1, got, want)
			}
		}
		<-time.After(time.Minute)
		if _, err := c.connect(1).login(1, scramLogin("admin", "admin-secret")); err == nil {
			t.Error("the initial password works again")
		}
	})
}

// The controllers authenticate each other, but the listener for clients is open and has no ACLs.
func TestAnonymousClientCannotUseTheQuorumsCredentials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1,
			saslConfigs("listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT")...)
		send := func(key wire.Key, body string) (string, error) {
			frame := binary.BigEndian.AppendUint32(nil, uint32(10+len(body)))
			// version, correlation ID, client ID
			frame = append(binary.BigEndian.AppendUint16(frame, uint16(key)), make([]byte, 8)...)
			response, err := c.connect(1).exchangeFrame(append(frame, body...))
			return string(response), err
		}
		for field, want := range map[string]bool{"broker_endpoints": true, "quorum_endpoints": false} {
			response, err := send(wire.ProbeCluster, `{"`+field+`":"attacker:1"}`)
			if dialed := strings.Contains(response, "attacker:1"); err != nil || dialed != want {
				t.Errorf("%s: dialed is %t, want %t; error %v", field, dialed, want, err)
			}
		}
		if response, err := send(wire.PromoteVoter, "{}"); err == nil {
			t.Errorf("a request for controllers was served: %s", response)
		}
	})
}

// Some clients lose a response that arrives together with the end of the stream.
func TestRejectedClientHasTimeToReadTheError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startCluster(t, 1, saslConfigs()...).connect(1)
		if _, err := r.login(1, plainLogin("admin", "wrong-secret")); !errors.Is(err, kerr.SaslAuthenticationFailed) {
			t.Fatal(err)
		}
		start := time.Now()
		if n, _ := io.Copy(io.Discard, r); n != 0 || time.Since(start).Round(time.Second) != time.Second {
			t.Errorf("the connection was closed after %v and %d more bytes, want one second and none",
				time.Since(start), n)
		}
	})
}
