package console

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/admin"
	"github.com/moldau/moldau/internal/kit/saslclient"
)

const (
	// A session ends after sessionIdleMax without a request, and after sessionAgeMax in any case.
	sessionIdleMax = time.Hour
	sessionAgeMax  = 12 * time.Hour
	// Beyond these limits, a login ends the least recently used session.
	sessionsMax, sessionsPerUserMax = 32, 4
	// reloginInterval is the time between two checks that a session's credentials are still valid. Its
	// open connections would outlive a changed password.
	reloginInterval = time.Minute

	loginBytesMax = 64 << 10
	// anonymousToken is the key of the session that all browsers share if there is no login.
	anonymousToken = ""
)

// session is a Kafka client with the credentials of one user.
type session struct {
	user      string
	mechanism saslclient.Mechanism // nil without a login
	options   []kgo.Opt
	kafka     *kgo.Client
	kadm      *kadm.Client
	admin     *admin.Client
	history   *history
	usedAt    atomic.Int64 // Unix nanoseconds
	end       context.CancelFunc
}

var errLoginRequired = statusError{http.StatusUnauthorized, errors.New("log in to continue")}

func (c *Console) requiresLogin() bool { return len(c.opt.Mechanisms) > 0 }

// cookieName differs between nodes, because browsers share cookies between the ports of a host.
func (c *Console) cookieName() string {
	return fmt.Sprintf("moldau-%x-%d", c.opt.ClusterID[:min(len(c.opt.ClusterID), 6)], c.opt.NodeID)
}

// sessionOf returns the session of a request.
func (c *Console) sessionOf(r *http.Request) (*session, error) {
	if reason := c.opt.Config.Unavailable; reason != "" {
		return nil, statusError{http.StatusForbidden, errors.New(reason)}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.mu.sessions[c.tokenOf(r)]
	switch {
	case s != nil:
		s.usedAt.Store(time.Now().UnixNano())
		return s, nil
	case c.requiresLogin():
		return nil, errLoginRequired
	}
	return c.startSessionLocked(anonymousToken, "", nil)
}

func (c *Console) tokenOf(r *http.Request) string {
	if cookie, err := r.Cookie(c.cookieName()); err == nil && c.requiresLogin() {
		return cookie.Value
	}
	return anonymousToken
}

// connector returns the current way to connect. It changes when the trust store is reloaded.
func (c *Console) connector(mechanism saslclient.Mechanism) admin.Connector {
	connector := admin.Connector{SASL: mechanism, Redirect: func(address string) string {
		if address == c.opt.Advertised {
			return c.opt.Local
		}
		return address
	}}
	if c.opt.TLS != nil {
		connector.TLS = c.opt.TLS()
	}
	return connector
}

func (c *Console) startSessionLocked(token, user string, mechanism saslclient.Mechanism) (_ *session, err error) {
	if c.running.Err() != nil {
		return nil, statusError{http.StatusServiceUnavailable, errors.New("the broker is stopping")}
	}
	s := &session{user: user, mechanism: mechanism, history: newHistory()}
	s.options = append(c.connector(mechanism).Options(),
		kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
			defer cancel()
			return c.connector(mechanism).Dial(ctx, network, address)
		}),
		kgo.SeedBrokers(c.opt.Advertised), kgo.ClientID("moldau-console"), kgo.DisableClientMetrics(),
		kgo.RetryTimeout(3*time.Second), kgo.RetryBackoffFn(func(int) time.Duration { return 250 * time.Millisecond }),
		kgo.RequestTimeoutOverhead(5*time.Second), kgo.MetadataMinAge(250*time.Millisecond))
	if s.kafka, err = kgo.NewClient(s.options...); err != nil {
		return nil, err
	}
	s.kadm, s.admin = kadm.NewClient(s.kafka), admin.NewClient(s.kafka)
	s.usedAt.Store(time.Now().UnixNano())
	ctx, cancel := context.WithTimeout(c.running, sessionAgeMax)
	s.end = cancel
	c.evictLocked(sessionsPerUserMax, func(other *session) bool { return other.user == user })
	c.evictLocked(sessionsMax, func(*session) bool { return true })
	c.mu.sessions[token] = s
	c.tasks.Go(func() {
		c.runSession(ctx, s)
		c.mu.Lock()
		c.endSessionLocked(token, s)
		c.mu.Unlock()
		s.kafka.Close()
	})
	return s, nil
}

// evictLocked ends the least recently used of the selected sessions if there are limit of them.
func (c *Console) evictLocked(limit int, selects func(*session) bool) {
	count, oldest := 0, ""
	for token, s := range c.mu.sessions {
		if selects(s) {
			if count++; count == 1 || s.usedAt.Load() < c.mu.sessions[oldest].usedAt.Load() {
				oldest = token
			}
		}
	}
	if count >= limit {
		c.endSessionLocked(oldest, c.mu.sessions[oldest])
	}
}

func (c *Console) endSessionLocked(token string, s *session) {
	if s.end(); c.mu.sessions[token] == s {
		delete(c.mu.sessions, token)
	}
}

// runSession samples the cluster until the session expires or its credentials are rejected.
func (c *Console) runSession(ctx context.Context, s *session) {
	for checkedAt := time.Now(); time.Since(time.Unix(0, s.usedAt.Load())) < sessionIdleMax; {
		if s.mechanism != nil && time.Since(checkedAt) > reloginInterval {
			if checkedAt = time.Now(); errors.Is(c.checkLogin(ctx, s.mechanism), kerr.SaslAuthenticationFailed) {
				return
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(s.history.sample(ctx, s.admin)):
		}
	}
}

func (c *Console) checkLogin(ctx context.Context, mechanism saslclient.Mechanism) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	conn, err := c.connector(mechanism).DialAndLogin(ctx, c.opt.Advertised)
	if err == nil {
		_ = conn.Close() // the login has succeeded
	}
	return err
}

// login checks the credentials with the broker, and sets the cookie of a new session.
func (c *Console) login(w http.ResponseWriter, r *http.Request) (any, error) {
	var req struct{ Mechanism, Username, Password, Token string }
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, loginBytesMax)).Decode(&req); err != nil {
		return nil, invalidf("invalid request: %v", err)
	}
	if !slices.Contains(c.opt.Mechanisms, req.Mechanism) {
		return nil, invalidf("the broker does not accept the SASL mechanism %q", req.Mechanism)
	}
	if req.Mechanism == "OAUTHBEARER" {
		req.Username, req.Password = tokenSubject(req.Token), ""
	}
	if req.Password == "" && req.Token == "" {
		return nil, invalidf("enter a password or token")
	}
	mechanism, err := saslclient.New(saslclient.Config{Mechanism: req.Mechanism, Username: req.Username, Password: req.Password, Token: req.Token}, nil)
	if err != nil {
		return nil, invalidf("%v", err)
	}
	release, err := acquire(r.Context(), c.logins)
	if err != nil {
		return nil, err
	}
	defer release()
	// The check continues if the browser disconnects, so that nobody can skip the delay of a failure.
	if err := c.checkLogin(c.running, mechanism); errors.Is(err, kerr.SaslAuthenticationFailed) {
		c.opt.Logger.Warn("console login failed", "remote_address", r.RemoteAddr, "mechanism", req.Mechanism)
		return nil, statusError{http.StatusUnauthorized, errors.New("the credentials are not valid")}
	} else if err != nil {
		return nil, err
	}
	c.opt.Logger.Info("console login", "user", req.Username, "remote_address", r.RemoteAddr, "mechanism", req.Mechanism)
	token := rand.Text()
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, err := c.startSessionLocked(token, req.Username, mechanism); err != nil {
		return nil, err
	}
	isHTTPS := r.TLS != nil || strings.HasPrefix(r.Header.Get("Origin"), "https:") // a proxy may end TLS
	http.SetCookie(w, &http.Cookie{Name: c.cookieName(), Value: token, HttpOnly: true, Secure: isHTTPS, SameSite: http.SameSiteStrictMode})
	return nil, nil
}

// tokenSubject returns the subject of a JSON Web Token for display, without verifying it.
func tokenSubject(token string) string {
	claims := struct{ Sub string }{"token"}
	if parts := strings.Split(token, "."); len(parts) == 3 {
		payload, _ := base64.RawURLEncoding.DecodeString(parts[1])
		_ = json.Unmarshal(payload, &claims) // the broker rejects a malformed token
	}
	return claims.Sub
}

func (c *Console) logout(w http.ResponseWriter, r *http.Request) (any, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if token := c.tokenOf(r); token != anonymousToken && c.mu.sessions[token] != nil {
		c.endSessionLocked(token, c.mu.sessions[token])
	}
	http.SetCookie(w, &http.Cookie{Name: c.cookieName(), MaxAge: -1})
	return nil, nil
}

// describeSession says who is logged in. Before a login, it reveals only the SASL mechanisms.
func (c *Console) describeSession(_ http.ResponseWriter, r *http.Request) (any, error) {
	s, err := c.sessionOf(r)
	if errors.Is(err, errLoginRequired) {
		return map[string]any{"mechanisms": c.opt.Mechanisms}, nil
	}
	if err != nil {
		return nil, err
	}
	return map[string]any{
		"loggedIn": c.requiresLogin(), "user": s.user, "clusterId": c.opt.ClusterID, "nodeId": c.opt.NodeID,
		"version": c.opt.Version, "registry": c.registry != nil,
	}, nil
}
