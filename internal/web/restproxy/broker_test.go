package restproxy

import (
	"bufio"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/node/broker"
	"github.com/moldau/moldau/internal/security/pki"
	"github.com/moldau/moldau/internal/testkit/cluster"
	"github.com/moldau/moldau/streams/serde/registry"
)

// startBroker runs a broker that serves the proxy and the schema registry itself.
func startBroker(t *testing.T, configs ...string) (endpoint, broker.Info) {
	t.Helper()
	if testing.Short() {
		t.Skip("starts a broker")
	}
	t.Parallel()
	listeners := []string{config.RESTListenerKey + "=127.0.0.1:0", config.RegistryListenerKey + "=127.0.0.1:0"}
	options := cluster.BrokerOptions(t, t.TempDir(), append(listeners, configs...)...)
	options.NewRESTProxy = func(o broker.RESTOptions) broker.RESTProxy { return New(Options(o)) }
	info := cluster.StartBroker(t, options).Info()
	return endpoint{t: t, url: info.REST, client: &http.Client{Transport: &http.Transport{}}}, info
}

func writeFile(t *testing.T, content []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(path, content, 0o600))
	return path
}

func TestProduceWithSchemas(t *testing.T) {
	e, info := startBroker(t)
	const schema = `{"type":"record","name":"User","fields":[{"name":"name","type":["null","string"]}]}`
	avro := e.as("application/vnd.kafka.avro.v2+json")
	avro.expect(200, "POST /topics/t",
		fmt.Sprintf(`{"value_schema":%q,"records":[{"value":{"name":{"string":"a"}}},{"value":null}]}`, schema),
		`"key_schema_id":null,"value_schema_id":1`)
	avro.expect(422, "POST /topics/t", `{"value_schema_id":1,"records":[{"value":{"name":null}},{"value":{"name":1}}]}`,
		"42203", "records[1]")
	avro.expect(404, "POST /topics/t", `{"value_schema_id":9,"records":[{"value":1}]}`, "40403")
	avro.expect(409, "POST /topics/t", `{"value_schema":"\"int\"","records":[{"value":1}]}`)
	avro.expect(422, "POST /topics/t", `{"value_schema":"{","records":[{"value":1}]}`, "42205")
	e.as("application/vnd.kafka.protobuf.v2+json").expect(422, "POST /topics/t",
		`{"value_schema_id":1,"records":[{"value":{}}]}`, "AVRO")

	v3 := "POST /v3/clusters/" + info.ClusterID + "/topics/t/records"
	e.expect(200, v3, `{"value":{"data":{"name":{"string":"b"}}}}`,
		`"offset":2,`, `{"type":"AVRO","size":8,"subject":"t-value","schema_id":1,"schema_version":1}`)
	e.expect(404, v3, `{"value":{"schema_version":2,"data":{"name":null}}}`)
	key := `{"key":{"type":"JSONSCHEMA","schema":"{\"type\":\"integer\"}","data":%s}}`
	e.expect(422, v3, fmt.Sprintf(key, `"x"`))
	e.expect(200, v3, fmt.Sprintf(key, `7`), `"subject":"t-key"`)
	e.expect(200, "GET /topics/t/records", "",
		`"value":{"name":"a"},"valueFormat":"avro","valueSchema":"1"`, `"key":null,"value":null`, `"key":7,`)
	e.expect(200, "GET /topics/t/records?value_format=base64", "", `"valueBase64":"AAAAAAECAmE="`)
	named := `{"value":{"type":%q,"subject_name_strategy":%q,"schema":%q,"data":{}}}`
	e.expect(200, v3, fmt.Sprintf(named, "AVRO", "RECORD_NAME", `{"type":"record","name":"A","namespace":"n","fields":[]}`),
		`"subject":"n.A"`)
	e.expect(200, v3, fmt.Sprintf(named, "PROTOBUF", "TOPIC_RECORD_NAME", `syntax="proto3"; package p; message M {}`),
		`"subject":"t-p.M"`)
	e.expect(422, v3, fmt.Sprintf(named, "JSONSCHEMA", "RECORD_NAME", `{}`), "no record name")
	e.with("Sec-Fetch-Site", "cross-site").expect(403, "POST /queues/q/receive", "")
}

func TestAvroThatWasReadCanBeProduced(t *testing.T) {
	e, _ := startBroker(t)
	avro := e.as("application/vnd.kafka.avro.v2+json")
	const body = `{"value_schema":"{\"type\":\"array\",\"items\":\"bytes\"}","records":[{"value":[%s]}]}`
	avro.expect(200, "POST /topics/t", fmt.Sprintf(body, `"\u00ff"`))
	avro.expect(200, "POST /topics/t?avro_form=readable", fmt.Sprintf(body, `"/w=="`))
	avro.expect(400, "POST /topics/t?avro_from=readable", fmt.Sprintf(body, `"/w=="`))
	avro.expect(422, "POST /topics/t", fmt.Sprintf(body, `"/wAB"`), "avro_form=readable", "avro_form=standard")
	avro.expect(200, "POST /topics/t?avro_form=standard", fmt.Sprintf(body, `"/wAB"`))
	avro.expect(200, "POST /topics/t", fmt.Sprintf(body, `"", "hello"`))
	e.expectValues("/topics/t/records", "[/w==] [/w==] [L3dBQg==] [ aGVsbG8=]")
	const decimal = `{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}`
	quoted := fmt.Sprintf(`{"value_schema":%q,"records":[{"value":"9.5"}]}`, decimal)
	avro.expect(422, "POST /topics/d", quoted, "avro_form=readable", "37473.81")
	avro.expect(200, "POST /topics/d?avro_form=readable", quoted)
	e.expectValues("/topics/d/records", "9.5")
	e.expect(404, "GET /topics/t/records?position=~"+strings.Repeat("A", 30_000), "", "40402")
}

func TestReadersFindTheSchemaThatWasWritten(t *testing.T) {
	e, info := startBroker(t)
	subjects := endpoint{t: t, url: info.Registry, client: e.client}
	register := func(subject, field string, id int) {
		schema := fmt.Sprintf(`{"type":"record","name":"R","fields":[{"name":%q,"type":"long"}]}`, field)
		subjects.expect(200, "POST /subjects/"+subject+"/versions", fmt.Sprintf(`{"schema":%q}`, schema),
			fmt.Sprintf(`"id":%d`, id))
	}
	register("temp", "celsius", 1)
	register(":.old:bill", "cents", 1)
	register(":.old:fee", "dollars", 2)
	register(":.old:moved-value", "cents", 1)
	produce := func(status int, topic, choice, field string, parts ...string) {
		t.Helper()
		e.expect(status, "POST /v3/clusters/"+info.ClusterID+"/topics/"+topic+"/records",
			fmt.Sprintf(`{"value":{%s,"data":{%q:42}}}`, choice, field), parts...)
	}
	produce(422, "t", `"subject":":.old:bill"`, "cents", "readers would not find", "t-value")
	produce(422, "t", `"subject":":.old:bill","schema_id":1`, "cents", "readers would not find")
	produce(422, "t", `"subject":":.old:fee"`, "dollars", "readers would not find")
	produce(200, "t", `"subject":"temp"`, "celsius")
	e.expectValues("/topics/t/records", "map[celsius:42]")
	produce(422, "moved", `"subject":"temp"`, "celsius", "readers would not find")
	produce(422, "moved", `"schema_id":1`, "celsius")
	produce(200, "moved", `"subject":":.old:bill"`, "cents")
	e.expectValues("/topics/moved/records", "map[cents:42]")

	schemas, err := recordjson.NewSchemas(registry.Config{URLs: []string{info.Registry}})
	must(t, err)
	ofCommand := recordjson.Encoder{Topic: "t", Schemas: schemas}
	ofCommand.Value = recordjson.Encoding{Format: recordjson.Registry, Schema: registry.Selector{Subject: ":.old:bill"}}
	err = ofCommand.EncodeText(t.Context(), &kgo.Record{Value: []byte(`{"cents":42}`)})
	if !strings.Contains(fmt.Sprint(err), "readers would not find") {
		t.Errorf("encoding as the command line does has the result %v", err)
	}
}

func TestRejectionsNameTheSubject(t *testing.T) {
	e, info := startBroker(t)
	kafka, err := kgo.NewClient(kgo.SeedBrokers(info.Bootstrap))
	must(t, err)
	defer kafka.Close()
	configs := map[string]*string{"confluent.value.schema.validation": new("true")}
	_, err = kadm.NewClient(kafka).CreateTopic(t.Context(), 1, 1, configs, "t")
	must(t, err)
	e.as(v2Binary).expect(422, "POST /topics/t", `{"records":[{"value":null},{"value":"AAAAAAcA"},{"value":"eA=="}]}`,
		"another record for partition 0", "ID 7, which is not registered for subject t-value", "has no schema ID")

	err = admin.NewClient(kafka).ExplainInvalidRecord(t.Context(), "t", admin.TranslateFor(kerr.InvalidRecord, "t"))
	if !strings.HasSuffix(err.Error(), "topic requires that each value has the schema ID of a version of subject t-value") {
		t.Error(err)
	}
}

// securedBroker has TLS, SCRAM, OAuth and ACLs. Its PLAINTEXT listener is for the administrator.
type securedBroker struct {
	endpoint
	admin       *kadm.Client
	tls         *tls.Config
	registryURL string
	signer      jose.Signer
}

func startSecuredBroker(t *testing.T) *securedBroker {
	r := pki.Request{
		Name:      "node",
		Hosts:     []string{"127.0.0.1"},
		NotBefore: time.Now().Add(-time.Hour),
		NotAfter:  time.Now().Add(time.Hour),
	}
	ca, err := pki.NewCA(pki.Request{Name: "ca", NotBefore: r.NotBefore, NotAfter: r.NotAfter})
	must(t, err)
	node, err := ca.Issue(r)
	must(t, err)
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	keys, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public(), KeyID: "k"}}})
	must(t, err)
	e, info := startBroker(t,
		"listeners=PLAINTEXT://127.0.0.1:0,SASL_SSL://127.0.0.1:0",
		"moldau.http.security.protocol=SSL",
		"ssl.keystore.type=PEM",
		"ssl.keystore.location="+writeFile(t, node.KeyStore()),
		"sasl.enabled.mechanisms=SCRAM-SHA-256,OAUTHBEARER",
		"sasl.oauthbearer.jwks.endpoint.url=file://"+writeFile(t, keys),
		"sasl.oauthbearer.expected.issuer=issuer",
		"sasl.oauthbearer.expected.audience=moldau",
		config.GroupsClaimKey+"=groups",
		"moldau.sasl.initial.users=alice:a,bob:b",
		"authorizer.class.name="+config.StandardAuthorizer,
		"super.users=User:ANONYMOUS")
	b := &securedBroker{endpoint: e, registryURL: info.Registry, tls: &tls.Config{RootCAs: x509.NewCertPool()}}
	b.tls.RootCAs.AppendCertsFromPEM(ca.CertPEM)
	b.client.Transport = &http.Transport{TLSClientConfig: b.tls}
	signingKey := jose.SigningKey{Algorithm: jose.ES256, Key: jose.JSONWebKey{Key: key, KeyID: "k"}}
	b.signer, err = jose.NewSigner(signingKey, nil)
	must(t, err)
	kafka, err := kgo.NewClient(kgo.SeedBrokers(info.Bootstrap))
	must(t, err)
	t.Cleanup(kafka.Close)
	b.admin = kadm.NewClient(kafka)
	return b
}

func (e endpoint) basic(user, password string) endpoint {
	return e.with("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user+":"+password)))
}

func (b *securedBroker) bearer(user string, validFor time.Duration, groups ...string) endpoint {
	const claims = `{"sub":%q,"iss":"issuer","aud":"moldau","iat":0,"exp":%d,"groups":%s}`
	listed, err := json.Marshal(groups)
	must(b.t, err)
	signed, err := b.signer.Sign(fmt.Appendf(nil, claims, user, time.Now().Add(validFor).Unix(), listed))
	must(b.t, err)
	token, err := signed.CompactSerialize()
	must(b.t, err)
	return b.with("Authorization", "Bearer "+token)
}

func TestSecuredCluster(t *testing.T) {
	b := startSecuredBroker(t)
	_, err := b.admin.CreateTopic(t.Context(), 1, 1, nil, "t")
	must(t, err)
	_, err = b.admin.CreateACLs(t.Context(), kadm.NewACLs().Topics("t").ResourcePatternType(kadm.ACLPatternLiteral).
		Allow("User:alice").AllowHosts("127.0.0.1").Operations(kadm.OpRead, kadm.OpWrite))
	must(t, err)
	const produce, body = "POST /topics/t", `{"records":[{"value":1}]}`
	alice := b.basic("alice", "a")
	alice.expect(200, produce, body)
	b.bearer("alice", time.Hour).expect(200, "GET /topics/t/records", "", `"value":"1"`)
	b.expect(401, produce, body)
	b.bearer("alice", -time.Hour).expect(401, produce, body)
	b.basic("bob", "b").expect(403, produce, body, "User:bob")
	b.basic("bob", "b").expect(403, "GET /topics/t/records", "")
	b.basic("bob", "b").expect(200, "GET /topics", "", "[]")
	alice.expect(403, "POST /topics/new", body)
	alice.expect(403, "POST /queues/q/receive", "")
	alice.expect(403, "POST /groups/g/offsets", `{"offsets":[{"topic":"t","partition":0,"offset":1}]}`)
	v3 := "POST /v3/clusters/" + alice.clusterID() + "/topics/t/records"
	alice.expect(403, v3, `{"value":{"type":"AVRO","schema":"\"int\"","subject":"other-value","data":1}}`)
	denial := alice.expect(403, v3, `{"value":{"subject":"other-value","data":1}}`, "User:alice")
	if strings.Contains(denial, "temporary") || strings.Contains(denial, registryURL) {
		t.Errorf("a missing ACL has the message %s", denial)
	}

	if runtime.GOOS == "linux" { // the brokers see the proxy at 127.0.0.1, which the ACL allows
		dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
		elsewhere := alice
		elsewhere.client = &http.Client{Transport: &http.Transport{TLSClientConfig: b.tls, DialContext: dialer.DialContext}}
		elsewhere.expect(403, produce, body)
		elsewhere.expect(403, "GET /topics/t/records", "")
	}

	events := alice.with("Accept", mediaEvents).openLines("GET /topics/t/records?from=latest", nil)
	stream, writer := io.Pipe()
	defer writer.Close()
	go io.WriteString(writer, "{}") //nolint:errcheck // the response tells
	results := alice.openLines(v3, stream)
	expectLineBefore(t, results, `"error_code":200`, "40101")

	change := kadm.UpsertSCRAM{User: "alice", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "new"}
	_, err = b.admin.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{change})
	must(t, err)
	alice.expect(401, produce, body)
	b.basic("alice", "new").expect(200, produce, `{"records":[{"value":"secret"}]}`)
	expectLineBefore(t, events, "40101", "secret")
	go io.WriteString(writer, "{}") //nolint:errcheck // the response tells
	expectLineBefore(t, results, "40101", `"error_code":200`)
}

func TestGroupsOfABearerToken(t *testing.T) {
	b := startSecuredBroker(t)
	_, err := b.admin.CreateTopics(t.Context(), 1, 1, nil, "t", "open")
	must(t, err)
	for principal, topic := range map[string]string{"Group:shop": "t", "User:alice": "open"} {
		_, err = b.admin.CreateACLs(t.Context(), kadm.NewACLs().Topics(topic).
			ResourcePatternType(kadm.ACLPatternLiteral).Allow(principal).AllowHosts("*").Operations(kadm.OpAll))
		must(t, err)
	}
	member := b.bearer("alice", time.Hour, "shop")
	const register = `{"value":{"type":"AVRO","schema":"\"int\"","data":1}}`
	const useSchema = `{"value":{"subject":"t-value","data":1}}`
	topics := "POST /v3/clusters/" + member.clusterID() + "/topics/"
	member.expect(200, topics+"t/records", register)
	member.expect(200, topics+"open/records", useSchema)
	member.expect(200, "GET /topics/t/records", "")
	member.url = b.registryURL
	member.expect(200, "GET /subjects/t-value/versions", "")

	for _, other := range []endpoint{b.bearer("alice", time.Hour, "sales"), b.basic("alice", "a")} {
		other.expect(403, topics+"t/records", register)
		other.expect(403, topics+"open/records", useSchema)
		other.expect(403, "GET /topics/t/records", "")
		other.url = b.registryURL
		other.expect(403, "GET /subjects/t-value/versions", "")
	}
}

func TestBearerLoginAtTheRegistry(t *testing.T) {
	b := startSecuredBroker(t)
	_, err := b.admin.CreateACLs(t.Context(), kadm.NewACLs().Topics("t").ResourcePatternType(kadm.ACLPatternLiteral).
		Allow("User:alice").AllowHosts("*").Operations(kadm.OpAll))
	must(t, err)
	b.url = b.registryURL
	const register, lookUp, body = "POST /subjects/t-value/versions", "GET /schemas/ids/1", `{"schema":"\"int\""}`
	alice := b.bearer("alice", time.Hour)
	alice.expect(200, register, body, `"id":1`)
	alice.expect(200, lookUp, "", "int")
	alice.expect(403, "POST /subjects/other-value/versions", body)
	b.bearer("bob", time.Hour).expect(403, register, body)
	b.bearer("bob", time.Hour).expect(403, lookUp, "")
	b.expect(401, lookUp, "")
	b.bearer("alice", -time.Hour).expect(401, lookUp, "")
	b.with("Authorization", "Bearer x.y.z").expect(401, lookUp, "")

	stranger, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	forged := jose.SigningKey{Algorithm: jose.ES256, Key: jose.JSONWebKey{Key: stranger, KeyID: "k"}}
	b.signer, err = jose.NewSigner(forged, nil)
	must(t, err)
	b.bearer("alice", time.Hour).expect(401, lookUp, "")
}

func (e endpoint) openLines(request string, body io.Reader) *bufio.Scanner {
	resp, err := e.open(e.t.Context(), request, body)
	must(e.t, err)
	e.t.Cleanup(func() { _ = resp.Body.Close() })
	return bufio.NewScanner(resp.Body)
}

func expectLineBefore(t *testing.T, lines *bufio.Scanner, want, unwanted string) {
	t.Helper()
	for lines.Scan() && !strings.Contains(lines.Text(), unwanted) {
		if strings.Contains(lines.Text(), want) {
			return
		}
	}
	t.Fatalf("got the line %q and %v before one with %s", lines.Text(), lines.Err(), want)
}

func (e endpoint) clusterID() string {
	var clusters struct{ Data []map[string]string }
	must(e.t, json.Unmarshal([]byte(e.expect(200, "GET /v3/clusters", "")), &clusters))
	return clusters.Data[0]["cluster_id"]
}
