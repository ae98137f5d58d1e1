package registry_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"
	"github.com/twmb/franz-go/pkg/sr/srfake"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
	"github.com/moldau/moldau/streams/serde/registry/avro"
	"github.com/moldau/moldau/streams/streamtest"
)

type user struct {
	Name string `avro:"name"`
}

const (
	userSchema     = `{"type":"record","name":"User","namespace":"acme","fields":[{"name":"name","type":"string"}]}`
	documentedUser = `{"type":"record","name":"User","namespace":"acme","doc":"A user.","fields":[{"name":"name","type":"string"}]}`
	userWithAge    = `{"type":"record","name":"User","namespace":"acme","fields":[{"name":"name","type":"string"},{"name":"age","type":"int","default":7}]}`
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func start(t testing.TB) (*srfake.Registry, *registry.Client) {
	fake := srfake.New()
	t.Cleanup(fake.Close)
	return fake, must(registry.NewClient(registry.Config{URLs: []string{fake.URL()}}))
}

func users(c *registry.Client, opts ...registry.Option) serde.Serde[user] {
	return must(avro.Serde[user](c, userSchema, opts...))
}

func subjects(fake *srfake.Registry) []string {
	return slices.Sorted(slices.Values(must(must(sr.NewClient(sr.URLs(fake.URL()))).Subjects(context.Background()))))
}

func expectError(t *testing.T, err error, want string, temporary bool) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) || errors.Is(err, serde.ErrTemporary) != temporary {
		t.Errorf("got error %v, want %q with temporary=%t", err, want, temporary)
	}
}

var usersTopic = serde.Context{Topic: "users"}

func TestSubjects(t *testing.T) {
	t.Parallel()
	changelog := serde.Context{Topic: "app-s-changelog", Usage: serde.Store}
	for _, c := range []struct {
		context serde.Context
		opts    []registry.Option
		want    string // the registered subject, or the error
	}{
		{usersTopic, nil, "users-value"},
		{serde.Context{Topic: "users", Key: true}, nil, "users-key"},
		{usersTopic, []registry.Option{registry.Subjects(registry.RecordName)}, "acme.User"},
		{usersTopic, []registry.Option{registry.Subjects(registry.TopicRecordName)}, "users-acme.User"},
		{usersTopic, []registry.Option{registry.Subject("a/b")}, "a/b"},
		{usersTopic, []registry.Option{registry.LookUpOnly()}, "look up the schema in subject users-value: HTTP 404"},
		{usersTopic, []registry.Option{registry.UseLatest()}, "get a schema of subject users-value: HTTP 404"},
		{changelog, []registry.Option{registry.LookUpOnly()}, "app-s-changelog-value"},
		{changelog, []registry.Option{registry.UseLatest()}, "app-s-changelog-value"},
		{changelog, []registry.Option{
			registry.LookUpOnly(), registry.Subject("s"),
		}, "look up the schema in subject s: HTTP 404"},
	} {
		fake, client := start(t)
		b, err := serde.Bind(users(client, c.opts...), c.context).Append([]byte{9}, user{"a"})
		if err != nil {
			expectError(t, err, c.want, false)
		} else if got := subjects(fake); !slices.Equal(got, []string{c.want}) ||
			hex.EncodeToString(b) != "09"+"0000000001"+"0261" {
			t.Errorf("wrote %x with the subjects %q, want %s", b, got, c.want)
		}
	}
}

func TestExistingSchemas(t *testing.T) {
	t.Parallel()
	fake, client := start(t)
	fake.SeedSchema("users-value", 1, 0x101, sr.Schema{Schema: userSchema})
	fake.SeedSchema("users-value", 2, 0x102, sr.Schema{Schema: userWithAge})
	record := map[string]any{"name": "a"}
	for want, opt := range map[string]registry.Option{
		"0000000101" + "0261":   registry.LookUpOnly(),
		"0000000102" + "02610e": registry.UseLatest(),
	} {
		s := serde.Bind(must(avro.Serde[map[string]any](client, userSchema, opt)), usersTopic)
		b := must(s.Append(nil, record))
		if got := must(s.Decode(b)); hex.EncodeToString(b) != want || !maps.Equal(got, record) {
			t.Errorf("wrote %x and read %v, want %s", b, got, want)
		}
	}
}

func TestSchemaIDInHeader(t *testing.T) {
	t.Parallel()
	fake, client := start(t)
	fake.SeedSchema("users-value", 1, 5, sr.Schema{Schema: userWithAge})
	registered, _ := fake.GetSchema("users-value", 1)
	guid := must(hex.DecodeString(strings.ReplaceAll(registered.GUID, "-", "")))
	for _, id := range [][]byte{append([]byte{1}, guid...), {0, 0, 0, 0, 5}} {
		var headers serde.Headers
		headers.Set("trace", []byte("t"))
		headers.Set("__value_schema_id", id)
		s := serde.Bind(users(client), serde.Context{Topic: "other", Headers: &headers})
		if got, err := s.Decode([]byte{2, 'a', 2}); got.Name != "a" || err != nil {
			t.Errorf("decoded %v, %v with the header %x", got, err, id)
		}
		// The header of the input record must not describe the output.
		if got := must(s.Decode(must(s.Append(nil, user{"b"})))); got.Name != "b" || len(headers) != 1 {
			t.Errorf("read back %v with the headers %q", got, headers)
		}
	}
}

func TestErrors(t *testing.T) {
	t.Parallel()
	fake, client := start(t)
	fake.SeedSchema("json", 1, 2, sr.Schema{Schema: "{}", Type: sr.TypeJSON})
	fake.SeedSchema("long", 1, 3, sr.Schema{Schema: `"long"`})
	fake.SeedSchema("user", 1, 4, sr.Schema{Schema: userSchema})
	s := serde.Bind(users(client), usersTopic)
	for data, want := range map[string]string{
		"":                           "no schema ID",
		`{"name":"a"}`:               "no schema ID",
		"\x00\x00\x00\x00\x09":       "get schema 9: HTTP 404",
		"\x00\x00\x00\x00\x02{}":     "has the type JSON",
		"\x00\x00\x00\x00\x03\x02":   "incompatible",
		"\x00\x00\x00\x00\x04\x00ab": "2 bytes follow",
	} {
		_, err := s.Decode([]byte(data))
		expectError(t, err, want, false)
	}
	_, err := users(client).Append(nil, user{})
	expectError(t, err, "serde.Bind", false)
	_, err = registry.NewClient(registry.Config{URLs: []string{"registry:8081"}})
	expectError(t, err, "must look like", false)
}

// TestOutagesAndCaching checks that failures of the registry are temporary and are not cached, and
// that responses are.
func TestOutagesAndCaching(t *testing.T) {
	t.Parallel()
	fake, client := start(t)
	var status, requests atomic.Int32
	fake.Intercept(func(w http.ResponseWriter, _ *http.Request) bool {
		requests.Add(1)
		if status.Load() != 0 {
			http.Error(w, "no", int(status.Load()))
		}
		return status.Load() != 0
	})
	s := users(client)
	for _, code := range []int32{401, 403, 404, 429, 500, 503} { // this 404 comes from a wrong URL
		status.Store(code)
		_, err := serde.Bind(s, usersTopic).Append(nil, user{})
		expectError(t, err, fmt.Sprint("HTTP ", code), true)
		_, err = serde.Bind(s, usersTopic).Decode([]byte{0, 0, 0, 0, 1, 0})
		expectError(t, err, fmt.Sprint("HTTP ", code), true)
	}
	status.Store(0)
	requests.Store(0)
	for range 3 {
		bound := serde.Bind(s, serde.Context{Topic: "users", Headers: new(serde.Headers)})
		must(bound.Decode(must(bound.Append(nil, user{"a"}))))
	}
	if n := requests.Load(); n != 2 {
		t.Errorf("%d requests, want one to write and one to read", n)
	}
	fake.Close()
	_, err := serde.Bind(s, serde.Context{Topic: "new"}).Append(nil, user{})
	expectError(t, err, "subject new-value", true)
}

func TestAuthenticationAndTLS(t *testing.T) {
	t.Parallel()
	fake, _ := start(t)
	var authorization atomic.Value
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		authorization.Store(r.Header.Get("Authorization"))
		fake.Handler().ServeHTTP(w, r)
	}))
	defer server.Close()
	trusted := &tls.Config{RootCAs: x509.NewCertPool()}
	trusted.RootCAs.AddCert(server.Certificate())
	write := func(c registry.Config) error {
		c.URLs = []string{"https://127.0.0.1:0", server.URL} // the first is unreachable
		_, err := serde.Bind(users(must(registry.NewClient(c))), usersTopic).Append(nil, user{})
		return err
	}
	for want, config := range map[string]registry.Config{
		"Basic dTpw": {TLS: trusted, Username: "u", Password: "p"},
		"Bearer t":   {TLS: trusted, Token: func(context.Context) (string, error) { return "t", nil }},
	} {
		if err := write(config); err != nil || authorization.Load() != want {
			t.Errorf("sent %q and got error %v, want %q", authorization.Load(), err, want)
		}
	}
	expectError(t, write(registry.Config{}), "certificate", true)
}

// TestKeysAreStable checks that the keys of internal topics keep their bytes when the schema gets a
// new ID, and that a change of their encoding is rejected.
func TestKeysAreStable(t *testing.T) {
	t.Parallel()
	_, client := start(t)
	store := serde.Context{Topic: "app-s-changelog", Key: true, Usage: serde.Store}
	repartition := serde.Context{Topic: "app-s-repartition", Key: true, Usage: serde.Repartition}
	encode := func(schema string, c serde.Context, opts ...registry.Option) (string, error) {
		b, err := serde.Bind(must(avro.Serde[map[string]any](client, schema, opts...)), c).Append(nil,
			map[string]any{"name": "a"})
		return hex.EncodeToString(b), err
	}
	for _, schema := range []string{userSchema, documentedUser} {
		got := []string{
			must(encode(schema, store)), must(encode(schema, repartition)),
			must(encode(schema, store, registry.FramedStoreKeys())),
		}
		if want := []string{"0261", "00000000010261", "00000000010261"}; !slices.Equal(got, want) {
			t.Errorf("the keys are %q, want %q", got, want)
		}
	}
	_, err := encode(userWithAge, repartition)
	expectError(t, err, "key schema of internal topic app-s-repartition has changed", false)
	_, err = encode(`{"type":"map","values":"string"}`, store)
	expectError(t, err, "cannot be used for keys", false)
}

// TestTopology joins and aggregates by Avro keys whose producer uses another schema ID.
func TestTopology(t *testing.T) {
	t.Parallel()
	fake, client := start(t)
	ours, theirs := users(client), must(avro.Serde[user](client, documentedUser))
	b := streams.NewBuilder()
	bosses := streams.GlobalTableSource(b, "bosses", ours, ours)
	visits := streams.Source(b, "visits", serde.String, ours)
	byBoss := streams.JoinGlobal(visits, bosses, func(_ string, u user) user { return u }, func(u, boss user) [2]user {
		return [2]user{boss, u}
	})
	team := streams.Map(byBoss,
		func(_ string, pair [2]user) (user, user) { return pair[0], pair[1] }).WithKeySerde(ours).WithValueSerde(ours)
	team.GroupByKey().Reduce(func(a, b user) user { return user{a.Name + b.Name} },
		streams.Materialized("teams")).ToStream().To("teams")
	d := streamtest.New(t, must(b.Build()), streamtest.Partitions(3))
	bossInput := streamtest.Input(d, "bosses", theirs, theirs)
	visitInput := streamtest.Input(d, "visits", serde.String, theirs)
	for _, name := range []string{"a", "b"} {
		bossInput.Send(user{name}, user{"boss"})
		d.Restart()
		visitInput.Send("", user{name})
	}
	want := map[user]user{{"boss"}: {"ab"}}
	if got := streamtest.Latest(streamtest.Output(d, "teams", ours, ours)); !maps.Equal(got, want) {
		t.Errorf("the output is %v, want %v", got, want)
	}
	if got := streamtest.Store(d, "teams", ours, ours); !maps.Equal(got, want) {
		t.Errorf("the store has %v, want %v", got, want)
	}
	const wantSubjects = "bosses-key bosses-value streamtest-teams-changelog-value streamtest-teams-repartition-key " +
		"streamtest-teams-repartition-value teams-key teams-value visits-value"
	if got := strings.Join(subjects(fake), " "); got != wantSubjects {
		t.Errorf("the subjects are %s", got)
	}
}
