package objectstore

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/kit/env"
)

// serveCloudLogins imitates the login services, which respond with status, and the storage services,
// which demand their token.
func serveCloudLogins(status int) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		const tenant = "https://login.microsoftonline.com/tenant"
		w.Header().Set("Content-Type", "application/json")
		switch {
		case r.Host == "storage.googleapis.com", r.Host == "acme.blob.core.windows.net":
			if r.Header.Get("Authorization") != "Bearer granted" {
				w.WriteHeader(http.StatusForbidden)
			}
			fmt.Fprint(w, "{}")
		case !strings.HasSuffix(r.URL.Path, "/token"):
			fmt.Fprintf(w, `{"tenant_discovery_endpoint":"%s/v2.0/.well-known/openid-configuration",`+
				`"token_endpoint":"%[1]s/token","authorization_endpoint":"%[1]s/a","issuer":"%[1]s/v2.0"}`, tenant)
		case status == http.StatusOK:
			fmt.Fprint(w, `{"access_token":"granted","token_type":"Bearer","expires_in":3600}`)
		default:
			respond(status, `{"error":"refused"}`)(w, r)
		}
	}
}

// statWithLogin makes one attempt with the default credentials. The server gets all connections.
func statWithLogin(t *testing.T, url string, server *httptest.Server) error {
	b := openCloud(t, env.Real(), url, Options{})
	b.transport.DialContext = func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("tcp", server.Listener.Addr().String())
	}
	b.transport.DialTLSContext = b.transport.DialContext
	_, err := b.service.size(t.Context(), "key")
	return b.classify(t.Context(), err)
}

func TestCloudDefaultCredentials(t *testing.T) {
	googleFile := func(json string) []string {
		return []string{"GOOGLE_APPLICATION_CREDENTIALS=" + writeTempFile(t, json)}
	}
	application := func(proof string) []string { return []string{"AZURE_TENANT_ID=tenant", "AZURE_CLIENT_ID=id", proof} }
	tokenFile := writeTempFile(t, secret)
	federation := fmt.Sprintf(`{"type":"external_account","audience":"a","subject_token_type":"jwt",`+
		`"token_url":"https://sts.googleapis.com/v1/token","credential_source":{"file":%q}}`, tokenFile)
	for name, c := range map[string]struct {
		url       string
		variables []string
	}{
		"gcloud":                  {googleURL, googleFile(`{"type":"authorized_user","refresh_token":"` + secret + `"}`)},
		"Google federation":       {googleURL, googleFile(federation)},
		"Google metadata":         {googleURL, nil},
		"Azure client secret":     {azureURL, application("AZURE_CLIENT_SECRET=" + secret)},
		"Azure workload identity": {azureURL, application("AZURE_FEDERATED_TOKEN_FILE=" + tokenFile)},
	} {
		for status, want := range map[int]error{200: nil, 401: ErrCredentials, 408: ErrUnavailable} {
			t.Run(fmt.Sprint(name, "/", status), func(t *testing.T) {
				server := httptest.NewServer(serveCloudLogins(status))
				defer server.Close()
				setCloudVariables(t, c.variables)
				t.Setenv("GCE_METADATA_HOST", server.Listener.Addr().String())
				expectError(t, statWithLogin(t, c.url, server), want)
			})
		}
	}
}

func TestAzureManagedIdentity(t *testing.T) {
	setCloudVariables(t, []string{"PATH="}) // without Azure's command line
	server := httptest.NewServer(serveCloudLogins(http.StatusOK))
	expectError(t, statWithLogin(t, azureURL, server), nil)
	server.Close() // as on a machine outside Azure
	expectError(t, statWithLogin(t, azureURL, server), ErrCredentials)
}

func TestAzureConnectionString(t *testing.T) {
	const token = ";SharedAccessSignature=sig=" + secret
	for connection, want := range map[string]error{
		"AccountName=acme;AccountKey=dGVzdA==\n":                   nil,
		"BlobEndpoint=https://acme.blob.core.windows.net/" + token: nil,
		"AccountName=acme2;AccountKey=dGVzdA==":                    ErrCredentials,
		"AccountName=acme;AccountKey=" + secret:                    ErrCredentials,
		"BlobEndpoint=http://host:port/acme" + token:               ErrEndpoint,
		secret: ErrCredentials,
	} {
		t.Setenv(azureConnectionVariable, connection)
		_, err := Open(env.Real(), azureURL, Options{})
		expectError(t, err, want)
	}
}
